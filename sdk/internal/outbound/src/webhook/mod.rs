//! Sends a message to a webhook.
//!
//! Modules import each other in one direction: `endpoint` (HTTP and TLS), `message` (the content) ← `format` (the
//! protocols of receivers) ← `retry`, `receiver`.

mod endpoint;
mod format;
mod message;
mod receiver;
mod retry;

pub use endpoint::{Endpoint, parse_url, read_ca_file};
pub use format::Failure;
pub use message::Message;
pub use receiver::Webhook;
pub use retry::Retries;
