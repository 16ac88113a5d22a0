//! Read-only JSON views that proxies and monitoring systems poll. After an error, each of these clients keeps what it has.

mod envoy;
mod prometheus;
mod traefik;

use axum::http::Method;
use axum::http::header::AUTHORIZATION;
use axum::response::Response;
use futures_util::future::BoxFuture;
use kenger_api::adapter::{HttpAdapter, Principal, Request, Result, View};
use kenger_cluster::state::NamespaceRecord;
use kenger_types::{ApiError, ErrorCode, NamespaceName, parse};

use crate::http::{self, Params, parsed};

pub(crate) enum Polled {
    Envoy,
    Prometheus,
    Traefik,
}

impl HttpAdapter for Polled {
    fn path(&self) -> &'static str {
        match self {
            Self::Envoy => "/v3/discovery:endpoints",
            Self::Prometheus => prometheus::PATH,
            Self::Traefik => "/compat/traefik",
        }
    }

    fn handle(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        Box::pin(async move {
            let admit = |method, operation| authenticate(&request, method, operation);
            match self {
                Self::Envoy => envoy::serve(&admit(Method::POST, "envoy").await?, &request).await,
                Self::Prometheus => {
                    prometheus::serve(&admit(Method::GET, "prometheus").await?, &request).await
                }
                Self::Traefik => traefik::serve(&admit(Method::GET, "traefik").await?, &request).await,
            }
        })
    }

    fn render(&self, error: ApiError) -> Response {
        http::error_text(error)
    }
}

async fn authenticate(request: &Request, method: Method, operation: &'static str) -> Result<Principal> {
    // Prometheus 2.42 sends the token without a scheme unless `type` is set.
    let header = request.head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let bare_token = header.map(str::trim).filter(|value| !value.contains(' '));
    let principal = request.connection.authenticate(bare_token, &request.head.headers, operation).await?;

    if request.head.method != method {
        return Err(ApiError::new(
            ErrorCode::MethodNotAllowed,
            format!("this endpoint supports only {method}"),
        ));
    }
    Ok(principal)
}

/// Returns the namespaces that the parameter `ns` lists, as far as they exist. Default: all that the token may read.
fn selected<'a>(view: &'a View, request: &Request) -> Result<Vec<&'a NamespaceRecord>> {
    let params = Params::of_query(&request.head)?;
    let names = params.all("ns").flat_map(parse::items).map(|name| parsed::<NamespaceName>("ns", name));
    let names = names.collect::<Result<std::collections::BTreeSet<_>>>()?;
    if names.is_empty() {
        return Ok(view.namespaces().collect());
    }
    names.iter().filter_map(|name| view.namespace(name).transpose()).collect()
}
