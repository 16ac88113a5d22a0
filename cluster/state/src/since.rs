//! Lets stored and sent types gain fields and variants without breaking older releases.
//!
//! Each message is written in the format of the oldest [`Schema`] that can represent its value. So older
//! releases can read all stores and messages until something new is used.
//!
//! A new field names the schema that introduces it:
//!
//! ```
//! # use serde::{Deserialize, Serialize};
//! #[derive(Serialize, Deserialize)]
//! struct Member {
//!     address: String,
//!     #[serde(with = "kenger_state::since::v2")]
//!     zone: Option<String>,
//! }
//! ```
//!
//! The format of [`Schema::V1`] leaves this field out, and reading that format gives the default value. So the
//! default value must mean "as before". If the field has any other value, the whole message is written in the
//! format of [`Schema::V2`]. An enum calls [`needs`] when it serializes a variant that a later schema
//! introduced, see [`Command`](crate::Command).
//!
//! serde cannot pass the schema to nested fields, so the codec sets it for the current thread with
//! [`with_schema`]. Without that call (JSON in tests) all fields are written and read.

use std::cell::Cell;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::schema::Schema;

thread_local! {
    /// The schema whose format this thread reads or writes.
    static CURRENT: Cell<Schema> = const { Cell::new(Schema::NEWEST) };
    /// The oldest schema that can represent the value that [`needed_schema`] serializes.
    static NEEDED: Cell<Schema> = const { Cell::new(Schema::V1) };
}

/// Runs `work`, which serializes or deserializes one value, in the format of `schema`.
pub fn with_schema<T>(schema: Schema, work: impl FnOnce() -> T) -> T {
    /// Restores the schema also after a panic, because the thread may be used again.
    struct Restore(Schema);
    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }
    let _restore = Restore(CURRENT.replace(schema));
    work()
}

/// Runs `work`, which serializes one value, and returns the oldest schema that can represent the value.
pub fn needed_schema<T>(work: impl FnOnce() -> T) -> (T, Schema) {
    NEEDED.set(Schema::V1);
    let outcome = with_schema(Schema::NEWEST, work);
    (outcome, NEEDED.get())
}

/// Returns the schema whose format this thread reads or writes.
pub fn current_schema() -> Schema {
    CURRENT.get()
}

/// Declares that no schema before `schema` can represent the value that is being serialized.
pub fn needs(schema: Schema) {
    NEEDED.set(NEEDED.get().max(schema));
}

/// Serialized as its number. A release that does not know the schema cannot read the message.
impl Serialize for Schema {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        needs(*self);
        self.number().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Schema {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = u16::deserialize(deserializer)?;
        Self::from_number(number).ok_or_else(|| D::Error::custom(format!("unknown schema {number}")))
    }
}

fn serialize<T, S>(since: Schema, value: &T, serializer: S) -> Result<S::Ok, S::Error>
where
    T: Serialize + Default + PartialEq,
    S: Serializer,
{
    if *value != T::default() {
        needs(since);
    }
    // In bincode a unit takes no bytes.
    if current_schema() < since { serializer.serialize_unit() } else { value.serialize(serializer) }
}

fn deserialize<'de, T, D>(since: Schema, deserializer: D) -> Result<T, D::Error>
where
    T: Deserialize<'de> + Default,
    D: Deserializer<'de>,
{
    if current_schema() < since { Ok(T::default()) } else { T::deserialize(deserializer) }
}

/// Declares a module for `#[serde(with = …)]` for each schema.
macro_rules! since {
    ($($module:ident = $schema:ident;)+) => {
        $(
            #[doc = concat!("For fields that [`Schema::", stringify!($schema), "`] introduced.")]
            pub mod $module {
                use serde::{Deserialize, Deserializer, Serialize, Serializer};

                use crate::schema::Schema;

                /// Leaves the field out of older formats.
                ///
                /// # Errors
                /// Those of `serializer`.
                pub fn serialize<T, S>(value: &T, serializer: S) -> Result<S::Ok, S::Error>
                where
                    T: Serialize + Default + PartialEq,
                    S: Serializer,
                {
                    super::serialize(Schema::$schema, value, serializer)
                }

                /// Returns the default value when an older format is read.
                ///
                /// # Errors
                /// Those of `deserializer`.
                pub fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
                where
                    T: Deserialize<'de> + Default,
                    D: Deserializer<'de>,
                {
                    super::deserialize(Schema::$schema, deserializer)
                }
            }
        )+
    };
}

since! {
    v2 = V2;
    v3 = V3;
    v4 = V4;
    v5 = V5;
    v6 = V6;
    v8 = V8;
    v9 = V9;
    v10 = V10;
}
