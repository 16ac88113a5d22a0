//! The syntax of values that people write: one parser for each kind of value, shared by flags, environment
//! variables, files, the API and the dashboard. `docs/settings.md` describes the syntax for users.
//!
//! All parsers ignore surrounding whitespace and byte order marks. They reject ambiguous input instead of
//! guessing.
//!
//! ```
//! use kenger_types::parse;
//!
//! assert_eq!(parse::duration("1m30s"), parse::duration("90"));
//! assert_eq!(parse::size("64KiB"), Ok(65_536));
//! assert!(parse::duration("5M").is_err(), "minutes or months?");
//! ```

mod address;
mod duration;
pub mod env_file;
mod file;
mod integers;
mod json;
mod json_size;
mod lenient;
mod list;
mod lossless;
mod scalar;
pub mod template;
mod token;

pub use address::{host_port, socket_address, split_host_port};
pub(crate) use duration::SecondsVisitor;
pub use duration::{duration, seconds};
pub use file::{
    FILE_MAX_BYTES, decode, line_at, pem, read_bytes, read_bytes_up_to, read_pem, read_text, syntax_error,
};
pub(crate) use json::{json_scalar, json_string, unquoted};
pub use json_size::{check_json_item_sizes, check_json_size};
pub use lenient::lenient;
pub use list::{items, list, pairs};
pub use lossless::{check_lossless, check_unique_keys};
pub use scalar::{boolean, integer, is_keyword, keyword, size, trim};
pub use token::{TOKEN_MAX_BYTES, token, token_file};
