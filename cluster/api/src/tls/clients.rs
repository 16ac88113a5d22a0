//! Remembers the clients that `tls require` or `tls retire` would lock out.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use kenger_types::api::tls::{CLIENT_MEMORY_SECONDS, CLIENTS_LISTED_MAX, RecentClient};
use kenger_types::trust::Pin;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

const USER_AGENT_MAX_CHARS: usize = 64;

/// What a client depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Channel {
    Plaintext,
    Pinned(Pin),
}

/// Address and token name. The default stands for all clients beyond the limit.
type Key = (Option<IpAddr>, Option<String>);
type Lists = BTreeMap<Channel, BTreeMap<Key, Entry>>;

/// Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentClients(Arc<Mutex<Lists>>);

#[derive(Debug, Default)]
struct Entry {
    user_agent: Option<String>,
    connections: usize,
    disconnected_at: Option<Instant>,
}

/// Lists a client as connected until it is dropped.
#[derive(Debug)]
pub(crate) struct Presence {
    clients: RecentClients,
    channel: Channel,
    key: Key,
}

impl RecentClients {
    pub(crate) fn connect(
        &self,
        channel: Channel,
        address: IpAddr,
        token: Option<&str>,
        user_agent: Option<&str>,
    ) -> Presence {
        let mut lists = self.recent();
        let list = lists.entry(channel).or_default();
        let mut key = (Some(address), token.map(str::to_owned));
        if list.len() >= CLIENTS_LISTED_MAX && !list.contains_key(&key) {
            key = Key::default();
        }

        let entry = list.entry(key.clone()).or_default();
        entry.user_agent = user_agent.map(|text| text.chars().take(USER_AGENT_MAX_CHARS).collect());
        entry.connections += 1;
        entry.disconnected_at = None;
        Presence { clients: self.clone(), channel, key }
    }

    pub(super) fn list(&self, channel: Channel) -> Vec<RecentClient> {
        let describe = |(key, entry): (&Key, &Entry)| {
            let mut client = RecentClient::default();
            (client.address, client.token) = key.clone();
            client.user_agent.clone_from(&entry.user_agent);
            client.disconnected_seconds = entry.disconnected_at.map(|at| at.elapsed().as_secs());
            client
        };
        self.recent().get(&channel).into_iter().flatten().map(describe).collect()
    }

    /// Returns the lists without the clients that have been gone for long.
    fn recent(&self) -> MutexGuard<'_, Lists> {
        let mut lists = self.lists();
        let now = Instant::now();
        let is_recent = |at: Instant| (now - at).as_secs() < CLIENT_MEMORY_SECONDS;
        lists.retain(|_, list| {
            list.retain(|_, entry| entry.disconnected_at.is_none_or(is_recent));
            !list.is_empty()
        });
        lists
    }

    fn lists(&self) -> MutexGuard<'_, Lists> {
        self.0.lock()
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        if let Some(entry) =
            self.clients.lists().get_mut(&self.channel).and_then(|list| list.get_mut(&self.key))
        {
            entry.connections -= 1;
            entry.disconnected_at = (entry.connections == 0).then(Instant::now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_list_is_bounded_but_never_empty_while_a_client_is_connected() {
        let clients = RecentClients::default();
        let connect = |n: u32| clients.connect(Channel::Plaintext, n.to_be_bytes().into(), None, None);

        (0..1_000).map(connect).for_each(drop);
        let beyond_the_limit = connect(1_000);
        assert_eq!(clients.list(Channel::Plaintext).len(), CLIENTS_LISTED_MAX + 1);

        tokio::time::advance(Duration::from_secs(CLIENT_MEMORY_SECONDS)).await;
        assert_eq!(clients.list(Channel::Plaintext), [RecentClient::default()]);

        drop(beyond_the_limit);
        tokio::time::advance(Duration::from_secs(CLIENT_MEMORY_SECONDS - 1)).await;
        assert_eq!(clients.list(Channel::Plaintext)[0].disconnected_seconds, Some(CLIENT_MEMORY_SECONDS - 1));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(clients.list(Channel::Plaintext), []);
    }
}
