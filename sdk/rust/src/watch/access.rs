//! The configuration keys that a watch gets. They change with the token in a token file.

use kenger_types::token::ReadablePrefixes;

use super::event::DisconnectReason;

#[derive(Default)]
pub(super) struct KnownAccess {
    /// `None` for all keys.
    pub(super) prefixes: Option<ReadablePrefixes>,
    is_known: bool,
}

impl KnownAccess {
    /// Logs each new limit, because a watch does not know which keys its caller looks for.
    pub(super) fn set(&mut self, prefixes: Option<ReadablePrefixes>) {
        if let Some(limit) = prefixes.as_ref().filter(|it| prefixes != self.prefixes && !it.covers_all()) {
            tracing::info!("the token may watch only the configuration keys {limit}");
        }
        *self = Self { prefixes, is_known: true };
    }

    /// Checks a stream that begins without a snapshot. It would lack the entries that the token has gained.
    pub(super) fn resume(&mut self, prefixes: Option<ReadablePrefixes>) -> Result<(), DisconnectReason> {
        if self.is_known && prefixes != self.prefixes {
            return Err(DisconnectReason::AccessChanged);
        }
        self.set(prefixes);
        Ok(())
    }
}
