//! Limits concurrent work for each key, so that one namespace or token cannot fill a queue that all of them share.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Ends when it is dropped.
pub struct Turn {
    _permit: Option<OwnedSemaphorePermit>,
}

/// A semaphore for each key that is in use.
pub struct Turns<K> {
    per_key_max: usize,
    by_key: Mutex<HashMap<K, Weak<Semaphore>>>,
}

impl<K: Eq + Hash> Turns<K> {
    pub fn new(per_key_max: usize) -> Self {
        Self { per_key_max, by_key: Mutex::default() }
    }

    /// Waits until the key has fewer turns than its maximum. Other keys never delay it.
    pub async fn take(&self, key: K) -> Turn {
        // The semaphore is never closed.
        Turn { _permit: self.semaphore(key).acquire_owned().await.ok() }
    }

    fn semaphore(&self, key: K) -> Arc<Semaphore> {
        let mut by_key = self.by_key.lock();
        by_key.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let semaphore = Arc::new(Semaphore::new(self.per_key_max));
            by_key.retain(|_, other| other.strong_count() > 0);
            by_key.insert(key, Arc::downgrade(&semaphore));
            semaphore
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_key_waits_only_for_its_own_turns_and_is_forgotten_afterwards() {
        let turns = Turns::new(2);
        let take = |key| turns.take(key).now_or_never();
        let mut held = vec![take("shop").unwrap(), take("shop").unwrap()];
        assert!(take("shop").is_none() && take("pay").is_some());

        held.pop();
        assert!(take("shop").is_some());

        drop(held);
        let _cart = take("cart");
        assert_eq!(turns.by_key.lock().len(), 1);
    }
}
