//! Reports the events of rollouts to a webhook.
//!
//! Events wait in the replicated [`Outbox`](crate::state::outbox::Outbox), so decisions never wait for the
//! receiver, and a new leader continues where the last one stopped. Delivery is in order and at least once.

mod dispatcher;
mod message;

pub use dispatcher::{Dispatcher, WebhookMetrics};
pub use kenger_outbound::webhook::Webhook;
