//! Tests the checkers: breaks one rule of the product after another, and demands that the right checker notices.
//!
//! `kenger-mutant` lists the rules that a debug build can break. [`mod@table`] names, for each mutant, the run that
//! shows it and the checkers' rules that can catch it. The same runs without a mutant must be valid.

mod campaign;
mod product;
mod report;
mod table;
mod trial;

pub use campaign::{Campaign, Control, Row};
pub use product::product;
pub use report::{list, report};
pub use table::{Entry, Rules, Schedule, table};
pub use trial::{Trial, TrialResult, unexpected_problems};
