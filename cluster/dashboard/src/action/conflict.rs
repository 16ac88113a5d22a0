//! Asks before an action overwrites a change that was made after its dialog was opened.

use kenger_types::Revision;
use maud::{Markup, html};

use super::fields::{Fields, digest};
use crate::language::Language;

pub(super) const OPENED_AT: &str = "opened-at";
const OPENED_WITH: &str = "opened-with";
const OVERWRITE: &str = "overwrite";

/// Compares an object with what the viewer has seen of it.
pub(super) struct ConflictCheck {
    current: Revision,
    opened: Revision,
    /// The last revision that the viewer has agreed to overwrite.
    agreed: Option<Revision>,
    /// `None` if the action overwrites the whole object.
    part: Option<Part>,
}

/// The property that an action overwrites, as text.
struct Part {
    current: String,
    opened_digest: String,
}

impl ConflictCheck {
    /// For an action that overwrites a whole object, and shows a diff. `current` is 0 if the object does not exist.
    pub(super) fn new(fields: &Fields, current: Revision) -> Self {
        let revision = |name: &str| fields.get(name)?.parse().ok().map(Revision);
        Self {
            current,
            opened: revision(OPENED_AT).unwrap_or(current),
            agreed: revision(OVERWRITE),
            part: None,
        }
    }

    /// For an action that overwrites only the property with this `text`. Changes of other properties are no conflict.
    pub(super) fn of_part(fields: &Fields, current: Revision, text: String) -> Self {
        let current_digest = digest(&text);
        Self::of_digest(fields, current, text, &current_digest)
    }

    /// As [`Self::of_part`], for a property that changes with more than its `text`.
    pub(super) fn of_digest(fields: &Fields, current: Revision, text: String, current_digest: &str) -> Self {
        let mut check = Self::new(fields, current);
        let opened_digest = fields.get(OPENED_WITH).map_or(current_digest, String::as_str).to_owned();
        if opened_digest == current_digest {
            check.opened = current;
        }
        Self { part: Some(Part { current: text, opened_digest }), ..check }
    }

    /// Returns the `if_revision` of the request: the last revision that the viewer knows of.
    pub(super) fn base(&self) -> Revision {
        if self.agreed == Some(self.current) { self.current } else { self.opened }
    }

    /// Returns true while the box of [`Self::input`] is shown and not ticked.
    pub(super) fn has_conflict(&self) -> bool {
        self.base() != self.current
    }

    /// Remembers what the dialog was opened with, and asks before a later change is overwritten.
    pub(super) fn input(&self, language: Language) -> Markup {
        let current = self.current;
        html! {
            input type="hidden" name=(OPENED_AT) value=(self.opened);
            @if let Some(part) = &self.part { input type="hidden" name=(OPENED_WITH) value=(part.opened_digest); }
            // With a new id, `page.js` replaces the box, so that each further change needs another tick.
            @if self.opened != current { label.bad id=(format!("{OVERWRITE}-{current}")) {
                input type="checkbox" name=(OVERWRITE) value=(current) checked[!self.has_conflict()];
                " " (self.question(language))
            } }
        }
    }

    fn question(&self, language: Language) -> String {
        match &self.part {
            None if self.current == Revision(0) => say!(
                language,
                "Someone has deleted this since you opened it. Create it again.",
                "你打开之后，其他人删除了它。重新创建。"
            ),
            Some(Part { current, .. }) => say!(
                language,
                "Someone has changed this since you opened it, to {current}. Overwrite that change.",
                "你打开之后，其他人把它改成了 {current}。覆盖这次修改。"
            ),
            None => say!(
                language,
                "Someone has changed this since you opened it. Overwrite that change, as the diff shows.",
                "你打开之后，其他人修改了它。按下面的差异覆盖这次修改。"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_the_overwritten_property_is_a_conflict() {
        for (text, ticked, base) in [("100", "", 7), ("0", "", 5), ("0", "6", 5), ("0", "7", 7)] {
            let fields = [(OPENED_AT, "5"), (OPENED_WITH, &digest("100")), (OVERWRITE, ticked)];
            let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).into();

            let check = ConflictCheck::of_part(&fields, Revision(7), text.to_owned());
            assert_eq!((check.base(), check.has_conflict()), (Revision(base), base != 7), "{text} {ticked}");
        }
    }
}
