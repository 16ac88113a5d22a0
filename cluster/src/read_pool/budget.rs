//! Bounds the work that a runtime does before all its other runnable tasks have had a turn. It needs no clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::yield_now;

pub(super) struct Budget {
    total: usize,
    available: Semaphore,
    spent: AtomicUsize,
}

impl Budget {
    /// For the current runtime. Only its tasks may spend the budget, each at most half of it.
    pub(super) fn per_thread(units: usize) -> Arc<Self> {
        let total = units * Handle::current().metrics().num_workers();
        Arc::new(Self { total, available: Semaphore::new(total), spent: AtomicUsize::new(0) })
    }

    /// Waits outside of the runtime's queue, in the order of arrival.
    pub(super) async fn spend_one(self: &Arc<Self>) {
        if let Ok(permit) = self.available.acquire().await {
            self.consume(permit);
        }
    }

    pub(super) fn try_spend(self: &Arc<Self>, units: u32) -> bool {
        self.available.try_acquire_many(units).map(|permit| self.consume(permit)).is_ok()
    }

    fn consume(self: &Arc<Self>, permit: SemaphorePermit<'_>) {
        let units = permit.num_permits();
        permit.forget();
        let before = self.spent.fetch_add(units, Ordering::Relaxed);

        // The refill queues behind all runnable tasks. It starts early, so that a runtime that keeps up never runs out.
        if (before..before + units).contains(&(self.total / 2)) {
            let budget = Arc::clone(self);
            tokio::spawn(async move {
                yield_now().await;
                budget.available.add_permits(budget.spent.swap(0, Ordering::Relaxed));
            });
        }
    }
}
