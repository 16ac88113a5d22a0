//! Reports the events of rollouts to a webhook.
//!
//! Events wait in the replicated [`Outbox`](crate::state::outbox::Outbox), so decisions never wait for the
//! receiver, and a new leader continues where the last one stopped. Delivery is in order and at least once.
//!
//! Modules import each other in one direction: `endpoint` (HTTP and TLS), `message` (the content) ← `format` (the
//! protocols of receivers) ← `retry` ← `dispatcher`.

mod dispatcher;
mod endpoint;
mod format;
mod message;
mod retry;

pub use dispatcher::{Dispatcher, Webhook, WebhookMetrics};
pub use endpoint::{Endpoint, parse_url, read_ca_file};
pub use format::Format;
