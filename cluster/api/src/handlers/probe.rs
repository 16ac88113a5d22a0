//! `/healthz`, `/readyz`, `/metrics` and `/api/tls/join`

use std::time::Duration;

use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use kenger_types::cluster::{Health, JoinHint};
use kenger_types::{ErrorCode, exposition};
use schemars::JsonSchema;
use serde::Serialize;

use crate::api::Api;
use crate::endpoint::{Description, Ignored, Reply};
use crate::error::HttpError;
use crate::operations::{Authorized, Result, role};

/// A member that has not caught up with the leader after this time is not ready.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

#[derive(Serialize, JsonSchema)]
pub(crate) struct Readiness {
    /// Always `ready`.
    status: &'static str,
}

/// Reports that the process runs, and what time it has.
pub(crate) async fn health(api: &Api, _: &Authorized<role::Anyone>, _: Ignored) -> Result<Health> {
    Ok(Health::new(api.member().wall_clock()))
}

/// Names the peer port, where a new member authenticates. It has no token or pin to do so here.
pub(crate) async fn join_hint(api: &Api, _: &Authorized<role::Anyone>, _: Ignored) -> Result<JoinHint> {
    Ok(JoinHint { peer: api.member().advertised_peer() })
}

/// Reports whether the member has caught up with a leader.
pub(crate) async fn ready(api: &Api, _: &Authorized<role::Anyone>, _: Ignored) -> Result<Readiness> {
    if api.stopping.is_cancelled() {
        return Err(HttpError::new(ErrorCode::NotReady, "the member is stopping"));
    }
    if let Some(reason) = api.member().waits_for_operator() {
        return Err(HttpError::new(ErrorCode::NotReady, reason));
    }
    if api.member().leadership().leader.is_none() {
        return Err(HttpError::new(ErrorCode::NoLeader, "no leader is known"));
    }
    if !api.member().is_ready() {
        return Err(not_caught_up());
    }
    match tokio::time::timeout(CATCH_UP_MAX, api.member().read_barrier()).await {
        Ok(Ok(())) => Ok(Readiness { status: "ready" }),
        Ok(Err(e)) => Err(e.into()),
        Err(_) => Err(not_caught_up()),
    }
}

fn not_caught_up() -> HttpError {
    HttpError::new(ErrorCode::NotReady, "the member has not caught up with the leader yet")
}

pub(crate) async fn metrics(api: &Api, caller: &Authorized<role::Metrics>, _: Ignored) -> Result<Exposition> {
    let rendered = api.metrics.render(api.member(), caller).await;
    let mut text = rendered.map_err(|e| HttpError::new(ErrorCode::Internal, format!("metrics: {e}")))?;
    if api.config().process_metrics {
        text += &kenger_process::metrics().await;
    }
    Ok(Exposition(text))
}

/// Metrics in the text format of Prometheus.
pub(crate) struct Exposition(String);

impl Reply for Exposition {
    fn render(self) -> Response {
        let mut response = Response::new(self.0.into());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(exposition::CONTENT_TYPE));
        response
    }

    fn describe(description: &mut Description<'_>) {
        description.opaque_response(exposition::CONTENT_TYPE, "Metrics in the text format of Prometheus.");
    }
}
