//! Raises the schema of the replicated state.
//!
//! A leader raises an older state to [`Schema::FLOOR`] first. It asks nobody, because every member understands the floor.
//!
//! A later schema waits until every member runs a release that understands it. So all members apply the same rules,
//! understand each other, and can go back to the old release. After that they cannot go back, because older releases
//! refuse the data directory.

use std::sync::Arc;
use std::time::Duration;

use kenger_state::{Command, Schema};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::status::StatusReporter;
use crate::leader::{FirstWrite, LeadTerm, Proposer};
use crate::peer::MemberReport;

/// The first release (major, minor) that understands a schema, from the floor on.
const RELEASES: [(Schema, (u64, u64)); 3] =
    [(Schema::V8, (0, 8)), (Schema::V9, (0, 13)), (Schema::V10, (0, 14))];

/// Interval between checks of the members' releases. A write that needs the next schema waits longer than this.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The same below the floor, where writes wait.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the newest schema that a release understands. `None` if that is below the floor, or `release` is not a version.
fn understood_by(release: &str) -> Option<Schema> {
    let mut numbers = release.split('.').map(str::parse);
    let release = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    RELEASES.iter().filter(|(_, first)| *first <= release).map(|(schema, _)| *schema).max()
}

/// Raises the schema while this member leads.
pub(crate) struct Upgrade {
    pub(crate) first_write: FirstWrite,
    pub(crate) reporter: Arc<StatusReporter>,
    pub(crate) proposer: Arc<Proposer>,
}

impl Upgrade {
    /// Runs until the schema is the newest of this release, or until `stop` is cancelled.
    pub(crate) async fn run(self, mut lead: watch::Receiver<Option<LeadTerm>>, stop: CancellationToken) {
        let mut logged = String::new();
        while self.first_write.state().schema() < Schema::NEWEST {
            let term = *lead.borrow_and_update();
            let was_held = self.first_write.is_held();
            if let Some(term) = term {
                let obstacles = self.raise(term).await;
                if !obstacles.is_empty() && obstacles != logged {
                    tracing::info!("the cluster keeps the schema of an older release: {obstacles}");
                    logged = obstacles;
                }
            }
            let is_held = self.first_write.is_held();
            if was_held && !is_held {
                continue;
            }
            tokio::select! {
                () = stop.cancelled() => return,
                changed = lead.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(if is_held { FIRST_CHECK_INTERVAL } else { CHECK_INTERVAL }) => {}
            }
        }
    }

    /// Raises the schema by one stage. Returns why it cannot be the newest of this release.
    async fn raise(&self, term: LeadTerm) -> String {
        let (schema, obstacles) =
            if self.first_write.is_held() { (Schema::FLOOR, Vec::new()) } else { self.common_schema().await };

        if schema > self.first_write.state().schema() {
            match self.proposer.propose_here(Command::Upgrade { schema }, Some(term)).await {
                Ok(_) => tracing::info!("the cluster uses schema {schema} from now on"),
                Err(error) => return error.to_string(),
            }
        }
        obstacles.join(", ")
    }

    /// Returns the newest schema that all members understand, and the members that lack the newest of this release.
    async fn common_schema(&self) -> (Schema, Vec<String>) {
        let mut common = Schema::NEWEST;
        let mut obstacles = Vec::new();
        for (member, report) in self.reporter.others().await {
            let Some(MemberReport { version: release, .. }) = report else {
                return (Schema::FLOOR, vec![format!("member {member} does not respond")]);
            };
            let understood = understood_by(&release).unwrap_or(Schema::FLOOR);
            if understood < Schema::NEWEST {
                obstacles.push(format!("member {member} runs {release}"));
            }
            common = common.min(understood);
        }
        (common, obstacles)
    }
}

#[cfg(test)]
mod tests {
    use kenger_state::Schema;

    use super::understood_by;

    #[test]
    fn a_release_understands_its_own_schema_and_older_ones() {
        for (release, schema) in [
            ("0.7.0", None),
            ("0.10.0-rc.1", Some(Schema::V8)),
            ("0.12.1", Some(Schema::V8)),
            ("0.13.0", Some(Schema::V9)),
            ("1.0.0", Some(Schema::V10)),
            ("unknown", None),
        ] {
            assert_eq!(understood_by(release), schema, "{release}");
        }
        assert_eq!(understood_by(env!("CARGO_PKG_VERSION")), Some(Schema::NEWEST));
    }
}
