//! Asks for each hazard that the member has found in a change.

use kenger_types::review::{Confirmed, Hazard};
use maud::{Markup, html};

use super::fields::Fields;
use crate::language::Language;

/// The hazards of a change, and the boxes that the viewer has ticked.
pub(super) struct Consent<'a> {
    pub(super) hazards: &'a [Hazard],
    pub(super) fields: &'a Fields,
}

impl Consent<'_> {
    /// A tick counts only for the hazard that its box has shown.
    fn is_ticked(&self, hazard: &Hazard) -> bool {
        self.fields.get(&field(hazard)) == Some(&hazard.id)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.hazards.iter().all(|hazard| self.is_ticked(hazard))
    }

    /// Returns the `confirm` of the request.
    pub(super) fn confirmed(&self) -> Confirmed {
        self.hazards.iter().filter(|hazard| self.is_ticked(hazard)).map(|hazard| &hazard.id).collect()
    }

    pub(super) fn inputs(&self, language: Language) -> Markup {
        html! { @for hazard in self.hazards {
            @let reason = language.reason(&hazard.reason);
            @let remedy = language.reason(&hazard.remedy);
            // With a new id, `page.js` replaces the box.
            label.bad id=(hazard.id) {
                input type="checkbox" name=(field(hazard)) value=(hazard.id) checked[self.is_ticked(hazard)];
                " " (say!(language, "{reason} ({remedy}). Make this change anyway.", "{reason}（{remedy}）。仍要进行此更改。"))
            }
        } }
    }
}

fn field(hazard: &Hazard) -> String {
    format!("confirm.{}", hazard.reason.code())
}
