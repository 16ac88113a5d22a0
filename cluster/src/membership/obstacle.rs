//! Reports that this member cannot take part in a cluster until the operator does something.

use std::sync::Arc;
use std::time::Duration;

use kenger_types::MemberId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::env::Env;
use crate::peer::LocalIdentity;

/// Interval between log lines.
const REPORT_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The cluster runs with another data directory of this member.
    LostDirectory,
    /// A cluster whose members are not in the static list has called this member.
    Claimed,
    /// See [`Founding::Never`](crate::config::Founding::Never).
    MustNotFound(String),
    /// This member begins a new cluster with a backup, but these members have the data of another one.
    OlderData(Vec<MemberId>),
    /// This member has received the log, but the entry that added it was lost with its leader.
    NotAdded,
}

/// Logs what this member waits for, and remembers it for the status.
pub(crate) struct Obstacles {
    env: Env,
    identity: Arc<LocalIdentity>,
    reported: Mutex<Option<(Instant, Obstacle)>>,
}

impl Obstacles {
    pub(crate) fn new(env: Env, identity: Arc<LocalIdentity>) -> Self {
        Self { env, identity, reported: Mutex::new(None) }
    }

    /// Called each time when the obstacle is seen.
    pub(crate) fn report(&self, obstacle: Obstacle) {
        let now = self.env.now();
        let mut reported = self.reported.lock();
        let is_known = reported.as_ref().is_some_and(|(at, known)| {
            *known == obstacle && now.saturating_duration_since(*at) < REPORT_INTERVAL
        });
        if !is_known {
            tracing::warn!("{}", self.instructions_for(&obstacle));
            *reported = Some((now, obstacle));
        }
    }

    /// Called when there is no obstacle any more.
    pub(crate) fn clear(&self) {
        *self.reported.lock() = None;
    }

    /// Called when this obstacle does not exist, whatever others do.
    pub(crate) fn withdraw(&self, obstacle: &Obstacle) {
        self.reported.lock().take_if(|(_, known)| known == obstacle);
    }

    /// Returns what the operator has to do, if this member waits.
    pub(crate) fn instructions(&self) -> Option<String> {
        self.current().map(|obstacle| self.instructions_for(&obstacle))
    }

    /// Returns true if the cluster runs without this data directory.
    pub(crate) fn is_outside(&self) -> bool {
        matches!(self.current(), Some(Obstacle::LostDirectory | Obstacle::NotAdded))
    }

    fn current(&self) -> Option<Obstacle> {
        let reported = self.reported.lock();
        let (_, obstacle) = reported.as_ref()?;
        let has_joined = !matches!(obstacle, Obstacle::OlderData(_) | Obstacle::NotAdded)
            && self.identity.cluster().is_some();
        (!has_joined).then(|| obstacle.clone())
    }

    fn instructions_for(&self, obstacle: &Obstacle) -> String {
        let me = self.identity.member();
        match obstacle {
            Obstacle::LostDirectory => format!(
                "the data directory of member {me} is empty, and the cluster already runs. If there is an older directory, \
                 start member {me} with it. If that is lost, run `kengerctl member replace {me}`. If member {me} is new, \
                 run `kengerctl member add {me}` with its address. This member waits for that"
            ),
            Obstacle::Claimed => format!(
                "the data directory of member {me} is empty, but an existing cluster has called it, so it waits to rejoin. \
                 If that does not happen, run `kengerctl member replace {me} --peer HOST:PORT` against another member, \
                 after `kenger recover` there if the cluster has lost its majority. To found a new cluster instead, stop \
                 all members of the old one and empty this directory again"
            ),
            Obstacle::MustNotFound(reason) => {
                format!("member {me} waits for its cluster and does not found a new one: {reason}")
            }
            Obstacle::OlderData(members) => {
                let members: Vec<_> = members.iter().map(ToString::to_string).collect();
                format!(
                    "member {me} begins a new cluster with a backup, and waits for members that still have the data of \
                     another cluster ({}): stop each, move its data directory away and keep it, and start it again",
                    members.join(", ")
                )
            }
            Obstacle::NotAdded => format!(
                "the cluster does not list member {me}: its addition was interrupted or undone. It waits to be added \
                 again. If that does not happen, run `kengerctl member add {me}` with its address"
            ),
        }
    }
}
