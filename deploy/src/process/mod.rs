//! What a command needs from the process that it runs in. The other commands of `kenger` use these too.

pub mod child;
pub mod env;
pub mod exit;
pub mod http;
pub mod notify;
pub mod runtime;
pub mod signals;
pub mod terminal;
