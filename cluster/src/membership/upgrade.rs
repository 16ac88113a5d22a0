//! Raises the schema of the replicated state when every member runs a release that understands it.
//!
//! A new release is rolled out member by member. Until the last one runs it, the state keeps the schema of
//! the oldest release. So all members apply the same rules, understand each other, and can go back to the old
//! release. After that they cannot go back, because older releases refuse the data directory.

use std::sync::Arc;
use std::time::Duration;

use kenger_state::{Command, Schema};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::status::StatusReporter;
use crate::leader::{FirstWrite, LeadTerm, Proposer};
use crate::peer::MemberReport;

/// The first release (major, minor) that understands a schema.
const RELEASES: [(Schema, (u64, u64)); 8] = [
    (Schema::V1, (0, 1)),
    (Schema::V2, (0, 2)),
    (Schema::V3, (0, 3)),
    (Schema::V4, (0, 4)),
    (Schema::V5, (0, 5)),
    (Schema::V6, (0, 6)),
    (Schema::V7, (0, 7)),
    (Schema::V8, (0, 8)),
];

/// Interval between checks of the members' releases.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The same in a new cluster, whose first write waits for the schema.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the newest schema that a release understands. `None` if `release` is not a version.
fn understood_by(release: &str) -> Option<Schema> {
    let mut numbers = release.split('.').map(str::parse);
    let release: (u64, u64) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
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
            if let Some(term) = term {
                let obstacles = self.raise(term).await;
                if !obstacles.is_empty() && obstacles != logged {
                    tracing::info!("the cluster keeps the schema of an older release: {obstacles}");
                    logged = obstacles;
                }
            }
            let is_held = self.first_write.is_held();
            tokio::select! {
                () = stop.cancelled() => return,
                changed = lead.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(if is_held { FIRST_CHECK_INTERVAL } else { CHECK_INTERVAL }) => {}
            }
        }
        self.first_write.release();
    }

    /// Raises the schema to the newest that all members understand. Returns why it is not the newest of this
    /// release.
    async fn raise(&self, term: LeadTerm) -> String {
        let (mut common, mut obstacles) = (Schema::NEWEST, Vec::new());
        // The founders of a new cluster have shown this much before its start; see `Peers::learn_schema`.
        let all_know_v7 = self.first_write.is_held() && self.reporter.leader.peers.support(Schema::V7);
        for (member, report) in self.reporter.others().await {
            let Some(MemberReport { version: release, .. }) = report else {
                let silence = format!("member {member} does not respond");
                if !all_know_v7 {
                    return silence;
                }
                obstacles.push(silence);
                common = common.min(Schema::V7);
                continue;
            };
            let understood = understood_by(&release).unwrap_or_default();
            if understood < Schema::NEWEST {
                obstacles.push(format!("member {member} runs {release}"));
            }
            common = common.min(understood);
        }
        if common > self.first_write.state().schema() {
            let raised = self.proposer.propose_here(Command::Upgrade { schema: common }, Some(term)).await;
            match raised {
                Ok(_) => {
                    tracing::info!("all members understand schema {common}; the cluster uses it from now on");
                }
                Err(error) => return error.to_string(),
            }
        }
        self.first_write.release();
        obstacles.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use kenger_state::Schema;

    use super::understood_by;

    #[test]
    fn a_release_understands_its_own_schema_and_older_ones() {
        for (release, schema) in [
            ("0.1.0", Some(Schema::V1)),
            ("0.2.0", Some(Schema::V2)),
            ("0.3.0", Some(Schema::V3)),
            ("0.4.0", Some(Schema::V4)),
            ("0.5.0", Some(Schema::V5)),
            ("0.6.0", Some(Schema::V6)),
            ("0.7.0", Some(Schema::V7)),
            ("0.10.0-rc.1", Some(Schema::V8)),
            ("1.0.0", Some(Schema::V8)),
            ("unknown", None),
        ] {
            assert_eq!(understood_by(release), schema, "{release}");
        }
        assert_eq!(understood_by(env!("CARGO_PKG_VERSION")), Some(Schema::NEWEST));
    }
}
