//! Keeps the dashboard's sessions.
//!
//! Operators need the dashboard most when the cluster has no quorum. So a login or logout takes effect on its member
//! immediately, and [`SessionStore::replicate`] writes it to the cluster as soon as that is possible.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kenger_cluster::state::{Actor, Command, ResourceWrite};
use kenger_cluster::{Member, ProposeError};
use kenger_types::Timestamp;
use tokio::sync::watch;

use super::issued::random_secret;
use super::session::{SESSIONS_MAX, Session, SessionSecret};
use crate::error::HttpError;
use crate::token::TokenHash;

/// Minimum time between a member's writes, so that read-only tokens cannot flood the log with logins.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// A login or logout waits this long for its write. Less than a gateway waits for the response.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(3);

/// Sessions by id.
type Sessions = BTreeMap<String, Session>;

/// Changes that the replicated state does not have yet.
#[derive(Clone, Default)]
struct Pending {
    logins: Sessions,
    /// Only of sessions that are or may be stored, which bounds their number.
    logouts: BTreeSet<String>,
    /// The logins of the last write, unless it has certainly failed.
    proposed: BTreeSet<String>,
}

impl Pending {
    /// Returns the changes to write after a read barrier. From then on, the replicated state decides about the logins
    /// of the last write: repeating one could undo a logout on another member.
    fn begin_write(&mut self) -> Self {
        self.logins.retain(|id, _| !self.proposed.contains(id));
        self.proposed = self.logins.keys().cloned().collect();
        self.clone()
    }

    fn fail_write(&mut self, error: &ProposeError) {
        if !matches!(error, ProposeError::Unknown(_)) {
            self.proposed.clear();
        }
    }
}

pub(crate) struct SessionStore {
    member: Member,
    pending: watch::Sender<Pending>,
}

impl SessionStore {
    pub(super) fn new(member: Member) -> Self {
        Self { member, pending: watch::Sender::default() }
    }

    /// Returns a session unless it is unknown or has ended.
    pub(super) fn get(&self, id: &str) -> Option<Session> {
        let pending = self.pending.borrow();
        let session = pending.logins.get(id).cloned().or_else(|| self.stored(id))?;
        (!pending.logouts.contains(id) && self.member.cluster_time() < session.expires_at).then_some(session)
    }

    fn stored(&self, id: &str) -> Option<Session> {
        Some(self.member.state().resource(id)?.value)
    }

    pub(crate) async fn log_in(&self, token_name: &str, token: &TokenHash) -> SessionSecret {
        self.member.learn_cluster_time().await;
        let now = self.member.cluster_time();
        let secret = SessionSecret(random_secret(&self.member));
        let id = secret.id();
        self.pending.send_modify(|pending| {
            pending.logins.insert(id.clone(), Session::new(&secret, token_name, token, now));
            evict(&mut pending.logins, now);
        });

        self.wait_for_write(&id).await;
        secret
    }

    pub(crate) async fn log_out(&self, secret: &SessionSecret) {
        let id = secret.id();
        self.pending.send_if_modified(|pending| {
            pending.logins.remove(&id);
            let may_be_stored = pending.proposed.contains(&id) || self.stored(&id).is_some();
            may_be_stored && pending.logouts.insert(id.clone())
        });

        self.wait_for_write(&id).await;
    }

    pub(super) fn can_replicate(&self) -> bool {
        self.member.leadership().leader.is_some()
    }

    async fn wait_for_write(&self, id: &str) {
        if !self.can_replicate() {
            return;
        }
        let mut pending = self.pending.subscribe();
        let written =
            pending.wait_for(|pending| !pending.logins.contains_key(id) && !pending.logouts.contains(id));
        // After a timeout, the change is in effect on this member and reaches the others later.
        let _ = tokio::time::timeout(WRITE_WAIT_MAX, written).await;
    }

    /// Writes pending changes as long as it is polled.
    pub(crate) async fn replicate(&self) {
        let mut pending = self.pending.subscribe();
        while pending
            .wait_for(|pending| !pending.logins.is_empty() || !pending.logouts.is_empty())
            .await
            .is_ok()
        {
            if self.can_replicate()
                && let Err(error) = self.write().await
            {
                tracing::debug!(%error, "cannot replicate dashboard sessions; retrying");
            }
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
    }

    async fn write(&self) -> Result<(), HttpError> {
        self.member.read_barrier().await?;
        let state = self.member.state();
        let stored: Sessions =
            state.resources().map(|session| (session.record.key.name.to_string(), session.value)).collect();

        let mut batch = Pending::default();
        self.pending.send_modify(|pending| batch = pending.begin_write());

        let mut wanted = stored.clone();
        wanted.extend(batch.logins);
        wanted.retain(|id, _| !batch.logouts.contains(id));
        evict(&mut wanted, self.member.cluster_time());
        if let Err(error) = self.member.propose(difference(&stored, &wanted)?, Actor::Unknown).await {
            self.pending.send_modify(|pending| pending.fail_write(&error));
            return Err(error.into());
        }

        // A follower applies the write later than the leader.
        self.member.read_barrier().await?;
        self.pending.send_modify(|pending| {
            pending.logins.retain(|id, _| !batch.proposed.contains(id));
            pending.logouts.retain(|id| !batch.logouts.contains(id));
        });
        Ok(())
    }
}

/// Returns the command that turns the stored sessions into the wanted ones.
fn difference(stored: &Sessions, wanted: &Sessions) -> Result<Command, HttpError> {
    let removed = stored.keys().filter(|id| !wanted.contains_key(*id));
    let added = wanted.iter().filter(|(id, _)| !stored.contains_key(*id));

    let deletes = removed.map(|id| ResourceWrite::delete::<Session>(id));
    let puts = added.map(|(id, session)| ResourceWrite::put(id, session));
    let writes: Result<Vec<_>, _> = deletes.chain(puts).collect();
    writes.map(Command::write_resources).map_err(|error| HttpError::unexpected(&error))
}

/// Removes expired sessions. Above the limit, tokens with the most sessions lose their oldest, so that one token
/// cannot log out the others.
fn evict(sessions: &mut Sessions, now: Timestamp) {
    sessions.retain(|_, session| now < session.expires_at);
    if sessions.len() <= SESSIONS_MAX {
        return;
    }

    let mut newest_first: Vec<_> = std::mem::take(sessions).into_iter().collect();
    newest_first.sort_by_key(|(_, session)| std::cmp::Reverse(session.expires_at));

    let mut counts = BTreeMap::<String, usize>::new();
    let mut ranked = Vec::new();
    for (id, session) in newest_first {
        let rank = counts.entry(session.token_name.clone()).or_default();
        *rank += 1;
        ranked.push((*rank, (id, session)));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    sessions.extend(ranked.into_iter().take(SESSIONS_MAX).map(|(_, entry)| entry));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(token: &str, at_ms: u64) -> (String, Session) {
        let secret = SessionSecret(format!("{token}-{at_ms}"));
        let session = Session::new(&secret, token, &TokenHash::of(b""), Timestamp::from_unix_ms(at_ms));
        (secret.0, session)
    }

    #[test]
    fn a_login_is_written_again_only_if_its_write_has_certainly_failed() {
        for (error, is_repeated) in [
            (None, false),
            (Some(ProposeError::Unknown(String::new())), false),
            (Some(ProposeError::NoLeader(String::new())), true),
        ] {
            let mut pending = Pending { logins: [session("a", 0)].into(), ..Pending::default() };
            pending.begin_write();
            if let Some(error) = &error {
                pending.fail_write(error);
            }
            assert!(pending.logins.contains_key("a-0"), "it is valid here until the next barrier");

            pending.logins.extend([session("b", 0)]);
            let batch = pending.begin_write();
            assert_eq!(
                ["a-0", "b-0"].map(|id| batch.logins.contains_key(id)),
                [is_repeated, true],
                "{error:?}"
            );
        }
    }

    #[test]
    fn a_token_with_many_logins_evicts_only_its_own_oldest_sessions() {
        let mut sessions: Sessions = (1..=1_200).map(|at_ms| session("reader", at_ms)).collect();
        sessions.extend([session("admin", 0)]);

        evict(&mut sessions, Timestamp::from_unix_ms(2_000));

        assert_eq!(sessions.len(), SESSIONS_MAX);
        let kept = ["admin-0", "reader-201", "reader-202", "reader-1200"].map(|id| sessions.contains_key(id));
        assert_eq!(kept, [true, false, true, true]);
    }
}
