//! Asks before a change of routes takes a password or an allow list from a path.

use kenger_types::Reason;
use kenger_types::route::Restrictions;
use maud::{Markup, html};

use super::fields::{Fields, digest};
use crate::language::Language;

const FIELD: &str = "allow-open";

/// What a change would open, and whether the viewer has agreed to that.
pub(super) struct Opening {
    loss: Reason,
    /// Identifies the text that the viewer has read. If the loss changes, the box needs another tick.
    digest: String,
    pub(super) is_confirmed: bool,
}

impl Opening {
    pub(super) fn new(loss: Reason, fields: &Fields) -> Self {
        let digest = digest(loss.text());
        Self { is_confirmed: fields.get(FIELD) == Some(&digest), loss, digest }
    }

    /// Returns the `allow_open` of the request.
    pub(super) fn allowed(opening: Option<&Self>) -> Restrictions {
        match opening {
            Some(opening) if opening.is_confirmed => Restrictions::ALL,
            _ => Restrictions::default(),
        }
    }

    pub(super) fn input(&self, language: Language) -> Markup {
        let loss = language.reason(&self.loss);
        // With a new id, `page.js` replaces the box.
        html! { label.bad id=(format!("{FIELD}-{}", self.digest)) {
            input type="checkbox" name=(FIELD) value=(self.digest) checked[self.is_confirmed];
            " " (say!(language, "{loss}. Make this change anyway.", "{loss}。仍要进行此更改。"))
        } }
    }
}
