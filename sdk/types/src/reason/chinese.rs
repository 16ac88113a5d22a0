//! Renders reasons in Chinese.

use super::catalog::entries;
use super::value::{Argument, Reason, fill};

impl Reason {
    /// Returns the reason in Chinese. A part with an unknown code or without its arguments stays English.
    pub fn chinese(&self) -> String {
        let argument = |name: &str| match self.argument(name)? {
            Argument::Text(text) => Some(text.clone()),
            Argument::Reason(reason) => Some(reason.chinese()),
        };

        let entry = entries().find(|entry| entry.code == self.code());
        entry.and_then(|entry| fill(entry.chinese, argument)).unwrap_or_else(|| self.text().to_owned())
    }
}
