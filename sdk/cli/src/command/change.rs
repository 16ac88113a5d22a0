//! Sends a change, asks about its hazards, and shows its remarks. The members find both.

use std::cell::RefCell;

use kenger_sdk::{Client, Endpoint, Error};
use kenger_types::ApiError;
use kenger_types::api::{ResourceBatch, ResourceBatchResult};
use kenger_types::reason::{self, Argument, code};
use kenger_types::review::{Confirmed, Hazard, Review, Terms};
use kenger_types::route::Restrictions;
use serde_json::json;

use crate::args::ChangeFlags;
use crate::confirm::{ask, has_terminal};
use crate::error::{CommandError, describe_hazards};
use crate::output::{Output, note, plain};

/// Maximum number of requests for one change. Hazards that others keep changing must not ask for ever.
const ATTEMPTS_MAX: usize = 8;

/// The change that one command makes, which may take several requests.
pub(super) struct Change<'a> {
    pub(super) client: &'a Client,
    flags: ChangeFlags,
    output: Output,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    confirmed: Confirmed,
    /// In a dry run, the hazards that would stop the write.
    unconfirmed: Vec<Hazard>,
    review: Review,
    /// A member that knows no reviews, as during an upgrade.
    older_member: Option<Endpoint>,
    /// What the user has confirmed to that member.
    allow_open: Restrictions,
}

impl<'a> Change<'a> {
    pub(super) fn new(client: &'a Client, flags: impl Into<ChangeFlags>, output: Output) -> Self {
        let flags = flags.into();
        let mut confirmed = if flags.yes { Confirmed::all() } else { Confirmed::default() };
        if !has_terminal() || flags.dry_run.dry_run {
            // As in the API, a script may move a route before the first deployment of its new service.
            confirmed.add(code::moves_to_missing_namespace);
        }
        Self { client, flags, output, state: RefCell::new(State { confirmed, ..State::default() }) }
    }

    /// Confirms a hazard that the command line itself asks for.
    pub(super) fn intend(&self, hazard_id: String) {
        self.state.borrow_mut().confirmed.add(hazard_id);
    }

    pub(super) fn is_dry_run(&self) -> bool {
        self.flags.dry_run.dry_run
    }

    /// Returns true once a member has rejected the fields of a review.
    pub(super) fn is_unchecked(&self) -> bool {
        self.state.borrow().older_member.is_some()
    }

    /// Returns the `allow_open` of a batch or an undo, for a member that knows no `confirm`.
    pub(super) fn allow_open(&self) -> Restrictions {
        self.state.borrow().allow_open
    }

    /// [Sends](Self::send) a change of one request, and [concludes](Self::conclude) it.
    pub(super) async fn make<T, E: Into<CommandError>>(
        &self,
        request: impl AsyncFn(&Client) -> Result<T, E>,
    ) -> Result<T, CommandError> {
        let result = self.send(request).await?;
        self.conclude().map(|()| result)
    }

    /// Shows the review. A dry run ends here, with [`CommandError::DryRun`].
    pub(super) fn conclude(&self) -> Result<(), CommandError> {
        let review = self.finish()?;
        if !self.is_dry_run() {
            return Ok(());
        }

        let data = json!({"dry_run": true, "hazards": review.hazards, "remarks": review.remarks});
        self.output.done(&data, || "the change would be made (dry run)".to_owned())?;
        Err(CommandError::DryRun)
    }

    /// Sends a request until its hazards are confirmed. A dry run asks nothing, and fails only in [`Self::finish`].
    pub(super) async fn send<T, E: Into<CommandError>>(
        &self,
        request: impl AsyncFn(&Client) -> Result<T, E>,
    ) -> Result<T, CommandError> {
        let mut attempts = 1;
        loop {
            let confirm = (!self.is_unchecked()).then(|| self.state.borrow().confirmed.clone());
            let terms = Terms::new(confirm, self.is_dry_run());
            let failure = match self.client.reviewed(&terms, &request).await {
                Ok((result, review)) => {
                    self.record(review);
                    return Ok(result);
                }
                Err(failure) => failure.into(),
            };

            match &failure {
                CommandError::Registry(Error::Refused { endpoint, error })
                    if attempts < ATTEMPTS_MAX && self.resolve(endpoint, error)? =>
                {
                    attempts += 1;
                }
                _ => return Err(failure),
            }
        }
    }

    /// [Sends](Self::send) a batch of resources.
    pub(super) async fn write(&self, batch: &ResourceBatch) -> Result<ResourceBatchResult, CommandError> {
        self.send(async |client| {
            let mut batch = batch.clone();
            batch.allow_open = self.allow_open();
            client.write_resources(&batch).await
        })
        .await
    }

    /// Returns true if the request may succeed on other terms.
    fn resolve(&self, endpoint: &Endpoint, error: &ApiError) -> Result<bool, CommandError> {
        let mut state = self.state.borrow_mut();
        if !error.hazards.is_empty() {
            state.older_member = None;
            self.confirm(&mut state, &error.hazards)?;
            return Ok(true);
        }

        let is_new_field = matches!(error.field.as_deref(), Some("confirm" | "dry_run" | "rollout"));
        if is_new_field && state.older_member.replace(endpoint.clone()).is_none() {
            return Ok(true);
        }
        if is_new_field && self.is_dry_run() {
            let message =
                format!("{endpoint} runs an earlier release, which has no dry run for this; upgrade it");
            return Err(CommandError::Conflict(message));
        }

        let Some(openings) = openings_of_older_member(error) else { return Ok(false) };
        self.confirm(&mut state, &openings)?;
        for hazard in &openings {
            state.allow_open.passwords |= hazard.reason.code() == code::loses_password;
            state.allow_open.allow_from |= hazard.reason.code() == code::loses_allow_list;
        }
        state.review.hazards.extend(openings);
        Ok(true)
    }

    /// Confirms exactly the hazards that the user has seen.
    fn confirm(&self, state: &mut State, hazards: &[Hazard]) -> Result<(), CommandError> {
        let open = Vec::from_iter(hazards.iter().filter(|hazard| !state.confirmed.covers(hazard)).cloned());
        if self.is_dry_run() {
            state.unconfirmed.extend(open.iter().cloned());
        } else if !open.is_empty() {
            match ask(&(plain(&describe_hazards(&open)) + "make this change anyway? [y/N] "))? {
                Some(true) => {}
                Some(false) => return Err(CommandError::Declined),
                None => return Err(CommandError::Hazards(open)),
            }
        }

        open.into_iter().for_each(|hazard| state.confirmed.add(hazard.id));
        Ok(())
    }

    /// The parts of a large file are reviewed twice.
    fn record(&self, review: Review) {
        fn add_new<T: PartialEq>(known: &mut Vec<T>, mut found: Vec<T>) {
            found.retain(|item| !known.contains(item));
            known.append(&mut found);
        }

        let known = &mut self.state.borrow_mut().review;
        add_new(&mut known.hazards, review.hazards);
        add_new(&mut known.remarks, review.remarks);
    }

    /// Shows what the user has not seen yet. Fails if this is a dry run of a write that hazards would stop.
    pub(super) fn finish(&self) -> Result<Review, CommandError> {
        let State { confirmed, unconfirmed, review, older_member, .. } = self.state.take();
        if !unconfirmed.is_empty() {
            return Err(CommandError::Hazards(unconfirmed));
        }

        if let Some(member) = older_member {
            note(&format!(
                "warning: {member} runs an earlier release, and has made no checks of this change"
            ));
        }
        for hazard in review.hazards.iter().filter(|hazard| !confirmed.names(hazard)) {
            self.output.remark(&format!("warning: {}", hazard.reason));
        }
        review.remarks.iter().for_each(|remark| self.output.remark(remark.text()));
        Ok(review)
    }
}

/// A member without reviews has one hazard, the paths that would lose a restriction.
fn openings_of_older_member(error: &ApiError) -> Option<Vec<Hazard>> {
    let rejection = error.coded_message.as_ref().filter(|reason| reason.code() == code::opens_paths)?;
    let Argument::Reason(loss) = rejection.argument("loss")? else { return None };

    let paths = loss.argument("paths")?.text();
    let losses = match loss.argument("others").map(Argument::text) {
        Some(others) => {
            vec![(reason::loses_password(paths), paths), (reason::loses_allow_list(others), others)]
        }
        None => vec![(loss.clone(), paths)],
    };
    Some(
        losses
            .into_iter()
            .map(|(loss, paths)| Hazard::new(loss, &[paths], reason::restrict_each_path()))
            .collect(),
    )
}
