//! Declares each reason: its code, its arguments, and its text in English and Chinese.
//!
//! To add a reason, add an entry to the file of its subject and call its function. The compiler checks that both texts use
//! exactly its arguments. A released entry keeps its code, arguments and English text: add another entry instead of changing it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::ErrorKind;

use super::value::{Argument, Reason};

pub(super) struct Entry {
    pub(super) code: &'static str,
    #[cfg(test)]
    pub(super) parameters: &'static [&'static str],
    #[cfg(test)]
    pub(super) english: &'static str,
    pub(super) chinese: &'static str,
}

macro_rules! parameter {
    (Text) => { impl Display };
    (Number) => { impl Into<u64> };
    (Reason) => { Reason };
}

macro_rules! argument {
    (Text, $value:ident) => {
        Argument::Text($value.to_string())
    };
    (Number, $value:ident) => {
        Argument::Text($value.into().to_string())
    };
    (Reason, $value:ident) => {
        Argument::Reason($value)
    };
}

macro_rules! reasons {
    ($($code:ident($($name:ident: $kind:ident),*) $english:literal, $chinese:literal;)+) => {
        use super::{Argument, BTreeMap, Display, Entry, Reason};

        #[expect(non_upper_case_globals, reason = "spelled as in JSON")]
        pub(super) mod code {
            $(
                #[doc = $english]
                pub const $code: &str = stringify!($code);
            )+
        }

        pub(in crate::reason) const ENTRIES: &[Entry] = &[$(Entry {
            code: code::$code,
            #[cfg(test)]
            parameters: &[$(stringify!($name)),*],
            #[cfg(test)]
            english: $english,
            chinese: $chinese,
        }),+];

        $(
            #[doc = $english]
            pub fn $code($($name: parameter!($kind)),*) -> Reason {
                // Fails to compile if a text omits an argument or names an unknown one.
                let _ = (format_args!($english $(, $name = 0)*), format_args!($chinese $(, $name = 0)*));

                let args = BTreeMap::from([$((stringify!($name).to_owned(), argument!($kind, $name))),*]);
                Reason::new(code::$code, $english, args)
            }
        )+
    };
}

pub(super) mod changes;
mod common;
mod comparisons;
mod container_problems;
mod integration_problems;
mod member_problems;
mod nodes;
mod rollout_states;
mod rollouts;
mod traffic_problems;

pub use changes::*;
pub use common::*;
pub use comparisons::*;
pub use container_problems::*;
pub use integration_problems::*;
pub use member_problems::*;
pub use nodes::*;
pub use rollout_states::*;
pub use rollouts::*;
pub use traffic_problems::*;

/// The codes that this release knows, for [`Reason::has`].
pub mod code {
    pub use super::changes::code::*;
    pub use super::common::code::*;
    pub use super::comparisons::code::*;
    pub use super::container_problems::code::*;
    pub use super::integration_problems::code::*;
    pub use super::member_problems::code::*;
    pub use super::nodes::code::*;
    pub use super::rollout_states::code::*;
    pub use super::rollouts::code::*;
    pub use super::traffic_problems::code::*;
}

pub(super) fn entries() -> impl Iterator<Item = &'static Entry> {
    [
        common::ENTRIES,
        changes::ENTRIES,
        rollouts::ENTRIES,
        rollout_states::ENTRIES,
        comparisons::ENTRIES,
        nodes::ENTRIES,
        member_problems::ENTRIES,
        traffic_problems::ENTRIES,
        container_problems::ENTRIES,
        integration_problems::ENTRIES,
    ]
    .into_iter()
    .flatten()
}

/// Describes the error of a socket.
pub fn io_error(kind: ErrorKind) -> Reason {
    match kind {
        ErrorKind::ConnectionRefused => connection_refused(),
        ErrorKind::ConnectionReset => connection_reset(),
        ErrorKind::ConnectionAborted => connection_aborted(),
        ErrorKind::NotConnected => not_connected(),
        ErrorKind::BrokenPipe => broken_pipe(),
        ErrorKind::UnexpectedEof => unexpected_eof(),
        ErrorKind::HostUnreachable => host_unreachable(),
        ErrorKind::NetworkUnreachable => network_unreachable(),
        ErrorKind::NetworkDown => network_down(),
        ErrorKind::TimedOut => timed_out(),
        ErrorKind::AddrInUse => address_in_use(),
        ErrorKind::AddrNotAvailable => address_not_available(),
        ErrorKind::PermissionDenied => permission_denied(),
        ErrorKind::OutOfMemory => out_of_memory(),
        ErrorKind::InvalidInput => invalid_input(),
        ErrorKind::InvalidData => invalid_data(),
        ErrorKind::Unsupported => unsupported(),
        ErrorKind::Other => other_error(),
        other => verbatim(other),
    }
}
