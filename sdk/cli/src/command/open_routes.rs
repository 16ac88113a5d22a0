//! Asks before a change of routes takes a password or an allow list from a path. The members find such paths.

use std::cell::Cell;

use kenger_sdk::{Client, Error};
use kenger_types::api::{ResourceBatch, ResourceBatchResult};
use kenger_types::reason::{self, Argument, Reason, code};
use kenger_types::route::{Restrictions, RouteKey};

use crate::confirm::confirm;
use crate::error::CommandError;
use crate::output::Output;

/// What the user of one command has agreed to.
pub(super) struct Consent {
    /// What `off` on the command line asks for, in the words of a member's rejection.
    intended: Vec<Reason>,
    /// `--yes`, or an earlier confirmation.
    is_given: Cell<bool>,
    output: Output,
}

impl Consent {
    pub(super) fn new(yes: bool, output: Output) -> Self {
        Self { intended: Vec::new(), is_given: Cell::new(yes), output }
    }

    /// Turning a restriction off confirms that for the route itself, but for no other path.
    pub(super) fn with_turned_off(self, route: &RouteKey, off: Restrictions) -> Self {
        let intended = [
            off.passwords.then(|| reason::loses_password(route)),
            off.allow_from.then(|| reason::loses_allow_list(route)),
            (off == Restrictions::ALL).then(|| reason::loses_both_restrictions(route, route)),
        ];
        Self { intended: intended.into_iter().flatten().collect(), ..self }
    }

    pub(super) async fn write(
        &self,
        client: &Client,
        batch: &ResourceBatch,
    ) -> Result<ResourceBatchResult, CommandError> {
        self.send(async |allow_open| {
            let mut batch = batch.clone();
            batch.allow_open = allow_open;
            client.write_resources(&batch).await
        })
        .await
    }

    /// Sends a request with its `allow_open`. The first attempt has none, so that the user learns what would be opened.
    pub(super) async fn send<T>(
        &self,
        request: impl AsyncFn(Restrictions) -> Result<T, Error>,
    ) -> Result<T, CommandError> {
        let result = request(Restrictions::default()).await;
        let Some(loss) = loss(&result) else { return Ok(result?) };

        if self.intended.iter().all(|intended| intended.text() != loss) {
            self.ask(&loss)?;
        }
        Ok(request(Restrictions::ALL).await?)
    }

    fn ask(&self, loss: &str) -> Result<(), CommandError> {
        if self.is_given.get() {
            self.output.remark(&format!("warning: {loss}, which only --yes allows"));
        } else {
            confirm(loss, "make this change anyway", false).map_err(|error| match error {
                CommandError::Usage(_) => CommandError::Conflict(format!(
                    "{loss}, so nothing was changed. Routes inherit nothing: give each its own restriction, the longest \
                     path first. If this is intended, add --yes"
                )),
                other => other,
            })?;
            self.is_given.set(true);
        }
        Ok(())
    }
}

/// Returns what a rejected request would have opened.
fn loss<T>(result: &Result<T, Error>) -> Option<String> {
    let reason = result.as_ref().err()?.reason().filter(|reason| reason.has(code::opens_paths))?;
    reason.argument("loss").map(Argument::text).map(str::to_owned)
}
