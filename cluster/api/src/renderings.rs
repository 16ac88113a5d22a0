//! Shares a response body among the clients that send the same query with the same rights. One change wakes all of them.

use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use kenger_cluster::FeedFilter;
use kenger_types::Revision;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::access::Caller;

/// The cache starts over after it has taken this much.
const CACHE_MAX_BYTES: usize = 32 << 20;
/// It also starts over after this time, because records of expired nodes are dropped without a new revision.
const CACHE_MAX_AGE: Duration = Duration::from_secs(10);
/// An estimate for an entry and the rights in its key.
const ENTRY_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rendering {
    pub revision: Revision,
    pub body: Bytes,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    query: String,
    readable_namespaces: Option<FeedFilter>,
    readable_keys: FeedFilter,
}

type Slot = Arc<OnceCell<Rendering>>;

#[derive(Default)]
pub(crate) struct Renderings(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    slots: HashMap<Key, Slot>,
    /// Includes entries that were replaced.
    bytes: usize,
    created_at: Option<Instant>,
}

impl Renderings {
    /// Returns a rendering of `revision` or a later one, so that frequent writes do not prevent sharing. Errors are not shared.
    ///
    /// `query` must name everything that the body depends on, except for the state and the caller's rights to read it.
    pub(crate) async fn get<E>(
        &self,
        caller: &Caller,
        query: String,
        revision: Revision,
        render: impl Fn() -> Result<Rendering, E>,
    ) -> Result<Rendering, E> {
        let key = Key {
            query,
            readable_namespaces: caller.filter(None).ok(),
            readable_keys: caller.config_filter(),
        };
        let render = || ready(render().inspect(|rendering| self.lock().bytes += rendering.body.len()));

        // The first one may have been in progress since before `revision`.
        for _ in 0..2 {
            let slot = self.lock().slot(&key, revision);
            let rendering = slot.get_or_try_init(&render).await?;
            if rendering.revision >= revision {
                return Ok(rendering.clone());
            }
        }
        render().await
    }

    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock()
    }
}

impl Cache {
    fn slot(&mut self, key: &Key, revision: Revision) -> Slot {
        let has_expired = self.created_at.is_none_or(|time| time.elapsed() > CACHE_MAX_AGE);
        if let Some(slot) = self.slots.get(key)
            && !has_expired
            && slot.get().is_none_or(|rendering| rendering.revision >= revision)
        {
            return Arc::clone(slot);
        }

        if has_expired || self.bytes > CACHE_MAX_BYTES {
            *self = Self { created_at: Some(Instant::now()), ..Self::default() };
        }
        let slot = Slot::default();
        self.bytes += ENTRY_BYTES + key.query.len();
        self.slots.insert(key.clone(), Arc::clone(&slot));
        slot
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::access::testing::scoped;
    use crate::token::Role;

    const BODY_BYTES: usize = 1 << 20;

    async fn renders(renderings: &Renderings, caller: &Caller, query: &str, revision: u64) -> bool {
        let revision = Revision(revision);
        let has_rendered = Cell::new(false);
        let render = || {
            has_rendered.set(true);
            Ok::<_, ()>(Rendering { revision, body: vec![0; BODY_BYTES].into() })
        };
        renderings.get(caller, query.to_owned(), revision, render).await.unwrap();
        has_rendered.get()
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_is_rendered_once_per_revision_and_right_of_access() {
        let renderings = Renderings::default();
        for (ns, role, query, revision, expected) in [
            ("shop", Role::Read, "a", 1, true),
            ("shop", Role::Read, "a", 1, false),
            ("shop", Role::Register, "a", 1, false),
            ("pay", Role::Read, "a", 1, true),
            ("shop", Role::Read, "b", 1, true),
            ("shop", Role::Read, "a", 3, true),
            ("shop", Role::Read, "a", 2, false),
        ] {
            let has_rendered = renders(&renderings, &scoped(ns, role), query, revision).await;
            assert_eq!(has_rendered, expected, "{ns} {role} {query} {revision}");
        }

        tokio::time::advance(2 * CACHE_MAX_AGE).await;
        assert!(renders(&renderings, &scoped("shop", Role::Read), "a", 3).await);
    }

    #[tokio::test]
    async fn distinct_queries_take_bounded_memory() {
        let renderings = Renderings::default();
        for query in 0..100 {
            renders(&renderings, &Caller::default(), &query.to_string(), 1).await;
            assert!(renderings.lock().slots.len() <= CACHE_MAX_BYTES / BODY_BYTES + 1);
        }
    }
}
