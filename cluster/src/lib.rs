//! A member of the Kenger cluster.
//!
//! The rest of the program uses a [`Member`]. It proposes commands, answers reads from the replicated state,
//! receives heartbeats and serves the change feed. Types of openraft, sled and redb do not appear in public
//! signatures.
//!
//! Modules import each other in one direction: `webhook` → `member` → `membership`, `lease`, `rollout`, `acme` → `gateways`, `callers`, `health` → `leader` → `raft` → `backup`
//! → `peer`, `certificates`, `problems` → `review`, `trust` → `storage`, `feed` → `codec`, `env` and the single files (configuration, errors, shared types).
//!
//! Data also flows in one direction: `leader` (propose) → `storage` (log) → `raft` (apply) → `lease` and
//! `feed`. There is one loop: `lease` proposes the expiry and the return of nodes like any other write.

mod acme;
pub mod backup;
mod callers;
pub mod certificates;
mod codec;
pub mod config;
pub mod connections;
pub mod doctor;
pub mod env;
pub mod error;
mod fatal;
pub mod feed;
mod gateways;
mod health;
mod leader;
mod lease;
pub mod member;
mod membership;
mod outcome;
mod peer;
pub mod problems;
mod raft;
mod raft_types;
pub mod read_pool;
mod review;
mod rollout;
mod secret;
mod storage;
mod trust;
pub mod turns;
pub mod webhook;

pub use kenger_outbound as outbound;
pub use kenger_state as state;
pub use kenger_tls as tls;

pub use callers::{CallerKind, Callers};
pub use config::{MemberConfig, StoreKind};
pub use env::Env;
pub use error::{
    CertificateError, FatalError, MembershipError, ProposeError, ReadError, StartError, TrustError,
};
pub use feed::{FeedEnd, FeedEvent, FeedFilter, FeedItem, FeedStats, RouteSecrets, Subscription};
pub use gateways::{Condition, Draining, Reader};
pub use kenger_types::rollout::AUTO_ROLLOUT_AUTHOR;
pub use leader::{Leadership, ReviewedOutcome};
pub use lease::LeaseStats;
pub use member::{DirectoryLoss, Member, MemberStats, OwnReport};
pub use membership::Diagnosis;
pub use outcome::{Committed, HeartbeatOutcome, NodeAges};
pub use peer::{ClusterOutline, JoinClient, MemberChange};
pub use review::{Objection, Preview};
pub use rollout::{Crash, RecentCrashes, RolloutPlan, has_auto_rollouts};
pub use secret::PeerSecret;
pub use trust::{AppSettings, GENERATED_SECRET_FILE, Inheritance, PIN_FILE, app_settings, inheritance};
