//! The cluster's webhook. Its URL is a secret, so it travels as private keys do.

use kenger_cluster::outbound::webhook::{Message, Webhook};
use kenger_cluster::state::{Command, State};
use kenger_types::webhook::{WebhookSettings, WebhookStatus};
use kenger_types::{ErrorCode, Invalid};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Authorized, Result, current_state, propose, role};
use crate::api::Api;
use crate::error::HttpError;
use crate::token::Role;

type Admin = Authorized<role::ClusterAdmin>;

/// An empty object.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct WebhookAction {}

pub(crate) async fn status(api: &Api, caller: &Admin, (): ()) -> Result<Option<WebhookStatus>> {
    Ok(stored(&*current_state(api, caller).await?))
}

/// Gateways need the secrets to report an outage. The read is linearizable, so that it also shows them one.
pub(crate) async fn settings(
    api: &Api,
    caller: &Authorized<role::Read>,
    (): (),
) -> Result<Option<WebhookSettings>> {
    let is_gateway =
        caller.check_role(Role::Gateway).is_ok() && !caller.is_scoped() && caller.session().is_none();
    if !is_gateway && caller.check_keys().is_err() {
        let message =
            "the webhook's URL needs a token with the role gateway for all namespaces, or with --keys";
        return Err(HttpError::new(ErrorCode::PermissionDenied, message));
    }
    caller.check_confidential()?;
    api.member().webhook_settings(&*current_state(api, caller).await?).map_err(conflict)
}

pub(crate) async fn set(api: &Api, caller: &Admin, settings: WebhookSettings) -> Result<WebhookStatus> {
    caller.check_confidential()?;
    let member = api.member();
    let status = open(&settings).await?.status(&settings, member.wall_clock());

    member.wait_for_first_revision().await;
    let state = current_state(api, caller).await?;
    // A change would announce all current problems again.
    let is_unchanged = member.webhook_settings(&state).is_ok_and(|it| it.as_ref() == Some(&settings));
    if let Some(stored) = stored(&state).filter(|stored| is_unchanged && stored.format == status.format) {
        return Ok(stored);
    }

    let writes = member.webhook_writes(&state, Some((&settings, &status))).map_err(conflict)?;
    propose(api, caller, Command::write_resources(writes)).await?;
    Ok(status)
}

/// Sends one message from this member.
pub(crate) async fn test(api: &Api, caller: &Admin, _: WebhookAction) -> Result<()> {
    let state = current_state(api, caller).await?;
    let settings = api.member().webhook_settings(&state).map_err(conflict)?;
    let settings = settings
        .ok_or_else(|| conflict(Invalid("there is no webhook; run `kengerctl webhook set`".into())))?;

    let now = api.member().wall_clock();
    let sent = open(&settings).await?.send(&Message::test(now), now).await;
    sent.map_err(|failure| {
        conflict(Invalid(format!("the test message was not delivered: {}", failure.message)))
    })
}

/// Returns the deleted webhook.
pub(crate) async fn delete(api: &Api, caller: &Admin, _: WebhookAction) -> Result<Option<WebhookStatus>> {
    let state = current_state(api, caller).await?;
    let Some(status) = stored(&state) else { return Ok(None) };

    let writes = api.member().webhook_writes(&state, None).map_err(conflict)?;
    propose(api, caller, Command::write_resources(writes)).await?;
    Ok(Some(status))
}

fn stored(state: &State) -> Option<WebhookStatus> {
    Some(state.resource(WebhookStatus::RESOURCE)?.value)
}

async fn open(settings: &WebhookSettings) -> Result<Webhook> {
    Webhook::open(settings).await.map_err(|(field, message)| HttpError::invalid(field, message))
}

fn conflict(Invalid(message): Invalid) -> HttpError {
    HttpError::new(ErrorCode::Conflict, message)
}
