//! `inventory/pause`: stores that a machine's deployment waits for an operator.

use kenger_cluster::state::ResourceWrite;
use kenger_types::Timestamp;
use kenger_types::inventory::{PauseCause, PauseReport, PausedDeployment};

use super::{Authorized, Result, inventory, role};
use crate::access::issued::IssuedToken;
use crate::api::Api;
use crate::error::HttpError;
use crate::problems::pauses::{StoredPause, StoredPauses};

const TEXT_MAX_BYTES: usize = 2 << 10;

pub(crate) async fn report(
    api: &Api,
    caller: &Authorized<role::Admin>,
    PauseReport { ns, pause, .. }: PauseReport,
) -> Result<()> {
    caller.check(&ns)?;
    pause.as_ref().map(check).transpose()?;

    let token = caller.name();
    inventory::update(api, caller, |state| {
        let now = api.member().cluster_time();
        let stored: StoredPauses = state.resource(ns.as_str()).map(|stored| stored.value).unwrap_or_default();
        let mut pauses = stored.clone().without_retired(state, now);

        let earlier = pauses.by_token.remove(token);
        if let Some(deployment) = pause.clone() {
            let delay_ms = match deployment.cause {
                PauseCause::UnfinishedAfterSeconds(seconds) => 1_000 * u64::from(seconds),
                _ => 0,
            };
            // A problem that has begun lasts while the next command tries to end it.
            let begun = earlier.map(|earlier| earlier.due).filter(|due| *due <= now);
            let pause = StoredPause {
                deployment,
                machine: inventory::claimed_machine(state, token),
                due: begun.unwrap_or(Timestamp::from_unix_ms(now.unix_ms() + delay_ms)),
                has_issued_token: state.resource::<IssuedToken>(token).is_some(),
            };
            pauses.by_token.insert(token.to_owned(), pause);
        }

        Ok(if pauses == stored {
            Vec::new()
        } else if pauses.by_token.is_empty() {
            vec![ResourceWrite::delete::<StoredPauses>(ns.as_str())]
        } else {
            vec![ResourceWrite::put(ns.as_str(), &pauses)]
        })
    })
    .await
}

fn check(pause: &PausedDeployment) -> Result<()> {
    let is_line = |text: &str| text.len() <= TEXT_MAX_BYTES && !text.contains(char::is_control);
    if matches!(&pause.cause, PauseCause::Failure(error) if !is_line(error)) {
        return Err(HttpError::invalid(
            "cause",
            format!("must be one line of at most {TEXT_MAX_BYTES} bytes"),
        ));
    }

    let is_rollback = |line: &String| {
        let programs = ["kenger deploy ", "kenger-release "];
        is_line(line) && programs.iter().any(|program| inventory::is_command(line, program))
    };
    if !pause.rollback_command.iter().all(is_rollback) {
        let message = format!(
            "must be one command of `kenger deploy` or `kenger-release`, of at most {TEXT_MAX_BYTES} bytes"
        );
        return Err(HttpError::invalid("rollback_command", message));
    }
    Ok(())
}
