//! The web page of a member: turns data into HTML. It has no clock and no I/O; `kenger-api` collects the data and serves the
//! page.
//!
//! A view consists of *parts*, each an element with an id. While a view is open, the member sends the parts that have changed,
//! and `page.js` replaces them.
//!
//! Each text stands in the code in English and Chinese. Reasons that gateways and members report are English, as in their logs.
//!
//! Modules use each other in one direction: `language` ← `history` ← `model` ← `format`, `link`, `search` ← `drawing` ← `rollout` ← `alerts`,
//! `certificates`, `changes`, `nodes`, `cluster` ← `view` ← `action` ← `document`.

#[macro_use]
mod language;
mod action;
mod alerts;
mod certificates;
mod changes;
mod cluster;
mod document;
mod drawing;
mod format;
mod history;
mod link;
mod model;
mod nodes;
mod rollout;
mod search;
mod view;

pub use action::{Fields, action};
pub use document::{SCRIPT, STYLE, document, login, message};
pub use history::{History, INTERVAL_SECONDS};
pub use language::Language;
pub use model::{Figures, List, ListedNode, PastChange, Service, VersionNodes, Viewer};
pub use rollout::is_current;
pub use view::{Part, namespace, overview};
