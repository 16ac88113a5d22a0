//! Why a dialog has nothing to confirm.

use kenger_types::{ApiError, Invalid};
use maud::{Markup, html};

use crate::error;
use crate::language::Language;

#[derive(Debug)]
pub(super) enum Obstacle {
    /// A field is still empty, or there is nothing to do. In the viewer's language.
    Notice(String),
    /// The fields are wrong. In the viewer's language.
    Mistake(String),
    /// The API would respond with this error.
    Rejection(ApiError),
}

impl From<Invalid> for Obstacle {
    fn from(error: Invalid) -> Self {
        Self::in_field("", &error)
    }
}

impl Obstacle {
    /// Names the field with the invalid value by its label.
    pub(super) fn in_field(label: &str, error: &Invalid) -> Self {
        Self::Rejection(ApiError::invalid(label, error))
    }

    pub(super) fn render(&self, language: Language) -> Markup {
        html! { @match self {
            Self::Notice(text) => p.held role="status" { (text) },
            Self::Mistake(text) => p.bad role="alert" { (text) },
            Self::Rejection(rejection) => p.bad role="alert" { (error::describe(language, rejection)) },
        } }
    }
}
