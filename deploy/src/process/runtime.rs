//! Runs futures on the main thread, where processes that end with this one must be started.

use std::io;

use futures_util::FutureExt;
use tokio::runtime::{Builder, Runtime};

pub(crate) fn single_threaded() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Runs a future in a new runtime with one thread.
pub fn block_on<T>(future: impl Future<Output = T>) -> io::Result<T> {
    // Boxed, because tokio's schedulers are compiled for each type of future.
    Ok(single_threaded()?.block_on(future.boxed_local()))
}
