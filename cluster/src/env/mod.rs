//! The only access to time, randomness, network, disk and threads.
//!
//! Nothing else in this crate reads a clock, draws a random number, or opens a socket or a file. So a whole
//! cluster can run in a simulation that a seed determines. Monotonic time and timers are tokio's, which a
//! simulation controls.
//!
//! `storage` has two exceptions, which simulations do not use: sled opens its files itself, and the storage
//! engine has a thread of its own unless [`Workers`] is `Inline`.

use std::io;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use kenger_outbound::BoxFuture;
use rand::Rng;
use tokio::time::Instant;

mod disk;
mod disk_io;
mod network;

pub(crate) use disk::NativeDisk;
pub use disk::{Disk, DiskFile, DiskLock, FileId, FileStat, Space};
pub(crate) use disk_io::DiskIo;
pub use disk_io::Workers;
pub use kenger_outbound::{BoxStream, Network, Stream};
pub use network::Listener;

/// The wall clock. It may jump or be wrong, so leases never use it, and credentials expire by the median of all members'.
pub trait WallClock: Send + Sync {
    /// Milliseconds since 1970.
    fn unix_ms(&self) -> u64;
}

/// A source of random numbers.
pub trait Entropy: Send + Sync {
    fn next_u64(&self) -> u64;
}

/// Time, randomness, network, disk and threads.
#[derive(Clone, derive_more::Debug)]
#[debug("Env")]
pub struct Env {
    network: Arc<dyn Network>,
    wall_clock: Arc<dyn WallClock>,
    entropy: Arc<dyn Entropy>,
    disk_io: DiskIo,
    uses_tls: bool,
}

impl Env {
    /// Returns the operating system's disk, network, clock, threads and random numbers.
    pub fn system() -> Self {
        Self::new(Arc::new(network::Tcp), Arc::new(SystemClock), Arc::new(SystemEntropy))
    }

    /// Returns an environment for simulations and tests, with the operating system's disk and threads.
    pub fn new(network: Arc<dyn Network>, wall_clock: Arc<dyn WallClock>, entropy: Arc<dyn Entropy>) -> Self {
        Self { network, wall_clock, entropy, disk_io: DiskIo::native(), uses_tls: true }
    }

    /// Replaces the disk, and decides where long work runs.
    #[must_use]
    pub fn with_disk(self, disk: Arc<dyn Disk>, workers: Workers) -> Self {
        Self { disk_io: DiskIo::new(disk, workers), ..self }
    }

    /// Makes members speak plaintext and create no CA. For simulations: keys and TLS handshakes take their random
    /// numbers from the operating system, which no seed controls.
    #[must_use]
    pub fn without_tls(self) -> Self {
        Self { uses_tls: false, ..self }
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.uses_tls
    }

    /// Replaces the wall clock.
    #[must_use]
    pub fn with_wall_clock(self, wall_clock: Arc<dyn WallClock>) -> Self {
        Self { wall_clock, ..self }
    }

    pub(crate) fn disk_io(&self) -> &DiskIo {
        &self.disk_io
    }

    pub(crate) fn workers(&self) -> Workers {
        self.disk_io.workers
    }

    /// Monotonic time.
    pub fn now(&self) -> Instant {
        Instant::now()
    }

    /// Returns the wall clock in milliseconds since 1970.
    pub fn unix_ms(&self) -> u64 {
        self.wall_clock.unix_ms()
    }

    pub fn random_u64(&self) -> u64 {
        self.entropy.next_u64()
    }

    pub fn random_u128(&self) -> u128 {
        (u128::from(self.random_u64()) << 64) | u128::from(self.random_u64())
    }

    /// Connects to another member, or for `outbound`, to `host:port`.
    pub async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        self.network.connect(address).await
    }
}

impl Network for Env {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        self.network.connect(address)
    }
}

struct SystemClock;

impl WallClock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "the only place where the wall clock is read")]
    fn unix_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
}

struct SystemEntropy;

impl Entropy for SystemEntropy {
    #[expect(clippy::disallowed_methods, reason = "the only place where random numbers are drawn")]
    fn next_u64(&self) -> u64 {
        rand::rng().next_u64()
    }
}
