//! What members keep about problems: those that only one member can see (`board`), and those that have lasted
//! (`record`). The API puts the list together.

mod board;
mod record;

pub(crate) use board::ProblemBoard;
pub use record::ProblemRecord;
