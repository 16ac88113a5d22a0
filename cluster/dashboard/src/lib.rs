//! The dashboard of a member: turns data into HTML. It has no I/O; `kenger-api` collects the data and serves the pages.
//!
//! A view consists of *parts*, each an element with an id. While a view is open, the member sends the parts that have changed,
//! and `page.js` replaces them. `dialog.js` shows actions. Both are served as one script.
//!
//! Each text stands in the code in English and Chinese. The reasons of the leader and the gateways are declared in both
//! languages in `kenger_types::reason`.
//!
//! Modules use each other in one direction: `language` ← `health`, `history`, `search` ← `model` ← `format`, `link`, `list`, `error`,
//! `diff` ← `drawing`, `graph`, `resource` ← `rollout` ← the other parts ← `results` ← `view` ← `action` ← `document`.

#[macro_use]
mod language;
mod action;
mod alerts;
mod audit;
mod certificates;
mod changes;
mod cluster;
mod config;
mod diff;
mod document;
mod drawing;
mod error;
mod flow;
mod format;
mod graph;
mod health;
mod history;
mod link;
mod list;
mod model;
mod navigation;
mod nodes;
mod resource;
mod results;
mod rollout;
mod search;
mod services;
#[cfg(test)]
mod tests;
mod tiles;
mod tokens;
mod traffic;
pub mod view;

pub use action::{
    Draft, Fields, NamespaceDetails, Preview, config_action, namespace_action, policy_action, route_action,
    shows_secrets, undo_action,
};
pub use audit::{action_name, finds_undone};
pub use document::{SCRIPT, STYLE, document, error_page, login};
pub use health::{Health, NodeReports};
pub use history::{History, INTERVAL_SECONDS};
pub use language::Language;
pub use model::{
    Figures, List, ListedConfig, ListedNode, ListedRollout, OpenedAt, PastChange, RolloutEvent, Service,
    Totals, VersionNodes, Viewer,
};
pub use navigation::Tab;
pub use results::Results;
pub use rollout::is_current;
pub use search::{HealthFilter, Search, Searchable};
pub use view::Part;
