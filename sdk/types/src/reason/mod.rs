//! Reasons for programs: a code and arguments beside the English text.
//!
//! ```
//! use kenger_types::reason::{self, code};
//!
//! let reason = reason::down_too_long(reason::no_node_online("v2"), 20_u32);
//! assert_eq!(reason.text(), "no node of v2 is online, for 20s in total");
//! assert_eq!(reason.chinese(), "v2 没有在线节点，累计 20 秒");
//! assert!(reason.has(code::no_node_online));
//! ```
//!
//! Each module uses only those before it: `value` has the type, `catalog` declares each reason and makes the functions of
//! this module, and `chinese` renders them.

mod catalog;
mod chinese;
#[cfg(test)]
mod tests;
mod value;

pub use catalog::*;
pub use value::{Argument, Reason};

/// Returns the reason that a text field stands for: `coded` if the sender has added it, and otherwise the text with the code
/// `verbatim`.
pub fn resolve(text: &str, coded: Option<&Reason>) -> Reason {
    coded.filter(|coded| coded.text() == text).cloned().unwrap_or_else(|| verbatim(text))
}
