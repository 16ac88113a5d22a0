//! Numbers with bounds: ports, weights, times to live.

use std::fmt;
use std::str::FromStr;

use derive_more::Display;
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::{TTL_SECONDS_MAX, TTL_SECONDS_MIN, WEIGHT_DEFAULT, WEIGHT_MAX};
use crate::schema::describe;
use crate::{Invalid, parse};

macro_rules! bounded {
    ($(#[doc = $doc:literal])* $name:ident, $inner:ty, $read:ident, $what:literal, $min:expr, $max:expr $(, with_unit: $with_unit:path)?) => {
        $(#[doc = $doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
        pub struct $name($inner);

        describe!($name, concat!($($doc, "\n"),*), { "type": "integer", "minimum": $min, "maximum": $max });

        impl $name {
            fn rule(given: &dyn fmt::Display) -> Invalid {
                Invalid(format!(concat!($what, " is an integer from {} to {}, not {}"), $min, $max, given))
            }

            /// Returns the value as a plain number.
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl TryFrom<i64> for $name {
            type Error = Invalid;

            fn try_from(number: i64) -> Result<Self, Invalid> {
                match <$inner>::try_from(number) {
                    Ok(n) if ($min..=$max).contains(&n) => Ok(Self(n)),
                    _ => Err(Self::rule(&number)),
                }
            }
        }

        impl From<$name> for i64 {
            fn from(value: $name) -> i64 {
                value.0.into()
            }
        }

        impl FromStr for $name {
            type Err = Invalid;

            fn from_str(text: &str) -> Result<Self, Invalid> {
                let number = parse::integer::<i64>(text).ok_or_else(|| Self::rule(&format_args!("{text:?}")));
                $(let number = number.or_else(|_| $with_unit(text).map(i64::from));)?
                number?.try_into()
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                self.0.serialize(serializer)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                /// Accepts any number, so that the error states the bounds instead of a Rust type.
                struct AnyNumber;

                impl Visitor<'_> for AnyNumber {
                    type Value = $name;

                    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                        f.write_str("an integer")
                    }

                    fn visit_i64<E: de::Error>(self, number: i64) -> Result<$name, E> {
                        number.try_into().map_err(E::custom)
                    }

                    fn visit_u64<E: de::Error>(self, number: u64) -> Result<$name, E> {
                        let signed = i64::try_from(number).map_err(|_| E::custom($name::rule(&number)))?;
                        self.visit_i64(signed)
                    }

                    fn visit_f64<E: de::Error>(self, number: f64) -> Result<$name, E> {
                        Err(E::custom($name::rule(&format_args!("the fraction {number:?}"))))
                    }

                    $(fn visit_str<E: de::Error>(self, text: &str) -> Result<$name, E> {
                        self.visit_i64($with_unit(text).map_err(E::custom)?.into())
                    })?
                }

                if deserializer.is_human_readable() {
                    return deserializer.deserialize_any(AnyNumber);
                }
                deserializer.$read(AnyNumber)
            }
        }
    };
}

bounded!(
    /// A TCP port: 1 to 65535.
    Port,
    u16,
    deserialize_u16,
    "a port",
    1,
    u16::MAX
);
bounded!(
    /// A node's share of its namespace's traffic, relative to the other nodes' weights: 0 to 10000, 100 by
    /// default. A node of weight 0 gets no new traffic.
    Weight,
    u16,
    deserialize_u16,
    "a weight",
    0,
    WEIGHT_MAX
);
bounded!(
    /// A node's time to live: the seconds without a heartbeat after which it goes offline. 1 to 86400 (one
    /// day). Also parsed from a duration such as `2m`.
    TtlSeconds,
    u32,
    deserialize_u32,
    "a time to live in seconds",
    TTL_SECONDS_MIN,
    TTL_SECONDS_MAX,
    with_unit: parse::seconds
);

impl Port {
    /// Returns the port with this number. Fails for 0, which only asks the system to choose one.
    ///
    /// ```
    /// use kenger_types::Port;
    ///
    /// assert_eq!(Port::new(8080).map(Port::get), Ok(8080));
    /// assert!(Port::new(0).is_err());
    /// ```
    // With a second `TryFrom`, the compiler could not infer the type of the literal in `8080.try_into()`.
    pub fn new(number: u16) -> Result<Self, Invalid> {
        i64::from(number).try_into()
    }
}

impl Default for Weight {
    fn default() -> Self {
        Self(WEIGHT_DEFAULT)
    }
}

impl Weight {
    /// No new traffic.
    pub const ZERO: Weight = Weight(0);
    /// The largest weight.
    pub const MAX: Weight = Weight(WEIGHT_MAX);
}
