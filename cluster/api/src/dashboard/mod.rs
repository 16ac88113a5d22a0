//! The dashboard: `/` and everything below `/ui/`.
//!
//! `collector` gathers the figures that all viewers share, `view` selects what one viewer sees, and `kenger-page` renders it. The
//! first answer is the whole page. Then `stream` sends the parts that have changed. Changes go through the API like those of any
//! other client.

mod action;
mod collector;
mod cookie;
mod handlers;
mod history;
mod login;
mod password;
mod selection;
mod service;
mod stream;
mod view;

pub(crate) use collector::collect;
pub(crate) use cookie::{ROOT, as_client_request};
pub(crate) use handlers::{PREVIEW, action, explain_errors, root, script, show, style};
pub(crate) use login::{login, logout};
pub(crate) use password::hash_password;
pub(crate) use view::access;
