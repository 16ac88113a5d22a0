//! Converts values to and from the bytes that members store and send to each other. Exceptions are two
//! counters in the storage engine, and the files `store.json`, `identity.json` and `starts`, which people can
//! read.
//!
//! Every message is an envelope: magic bytes, schema version, kind, CRC32C of header and payload, then the
//! payload in bincode with variable-length integers. Before it decodes the payload, a reader knows that the
//! bytes are Kenger's, undamaged, of a version that it understands and of the expected kind. Each [`Kind`]
//! limits the size of its payload, and a payload with trailing bytes is refused.
//!
//! # Changing a stored or sent type
//!
//! bincode identifies fields by their position alone, users have stores of every release, and members of two
//! releases work together. The version of an envelope is the [`Schema`](kenger_state::Schema) that is needed
//! to read it, and [`encode`] chooses the oldest schema that can represent the value. So:
//!
//! - **A new field** gets `#[serde(with = "kenger_state::since::v2")]`, with the schema that the next release
//!   introduces. Its default value must mean "as before". See [`kenger_state::since`].
//! - **A new variant** goes to the end of its enum. `Command::since` names the schema of a new
//!   [`Command`](kenger_state::Command). A new request is sent only to members that understand it.
//! - **Nothing new is used before the cluster allows it.** The leader raises `State::schema()` once every
//!   member runs a release that knows the new schema (`membership/upgrade.rs`). Until then, commands must
//!   leave a state that the old release could have produced.
//! - **Never** change the type or the order of released fields, and never remove a released field.
//!
//! The tests in `codec/tests/golden.rs` compare the bytes of each kind with files in `tests/golden`, one for each
//! schema. `KENGER_GOLDEN=write cargo test -p kenger-cluster golden` rewrites the file of the schema
//! that is not released yet. Files of released schemas never change.

mod envelope;
mod error;
mod kind;
mod stream;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use envelope::{HEADER_BYTES, decode, encode, needed_schema, schema_of};
pub(crate) use kind::Kind;
pub(crate) use stream::{check_stream, decode_stream, stream_bytes, write_stream};
