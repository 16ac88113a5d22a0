//! The languages of the page.

use kenger_types::Reason;

/// A language of the page.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Language {
    #[default]
    English,
    Chinese,
}

impl Language {
    /// Returns the language tag for HTML and cookies.
    pub fn tag(self) -> &'static str {
        match self {
            Self::English => "en",
            Self::Chinese => "zh-CN",
        }
    }

    /// Reads a language tag, such as `zh` or `en-GB`.
    pub fn from_tag(tag: &str) -> Option<Self> {
        match tag.trim().split('-').next()? {
            "en" => Some(Self::English),
            "zh" => Some(Self::Chinese),
            _ => None,
        }
    }

    /// Chooses the language by the header `Accept-Language`, which browsers sort by preference.
    pub fn accepted(header: &str) -> Self {
        let tags = header.split(',').filter_map(|item| item.split(';').next());
        tags.filter_map(Self::from_tag).next().unwrap_or_default()
    }

    /// Renders a reason of the leader or a gateway.
    pub(crate) fn reason(self, reason: &Reason) -> String {
        match self {
            Self::English => reason.to_string(),
            Self::Chinese => reason.chinese(),
        }
    }

    /// Chooses one of two texts.
    pub(crate) fn of(self, english: &'static str, chinese: &'static str) -> &'static str {
        match self {
            Self::English => english,
            Self::Chinese => chinese,
        }
    }
}

/// Formats a text in English or Chinese.
macro_rules! say {
    ($language:expr, $english:literal, $chinese:literal) => {
        match $language {
            $crate::Language::English => format!($english),
            $crate::Language::Chinese => format!($chinese),
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::read_literals;

    #[test]
    fn the_first_known_language_of_the_browser_is_used() {
        for (header, expected) in [
            ("zh-CN,zh;q=0.9,en;q=0.8", Language::Chinese),
            ("de-DE,en-US;q=0.7,zh;q=0.3", Language::English),
            ("fr", Language::English),
            ("", Language::English),
        ] {
            assert_eq!(Language::accepted(header), expected, "{header}");
        }
    }

    #[test]
    fn english_texts_use_the_standard_terms() {
        const PARAPHRASES: &[&str] = &[
            "answer",
            "at once",
            "by itself",
            "figures",
            "in force",
            "of its own",
            "refuse",
            "time limit",
            "web page",
        ];

        let folders = ["src", "src/action"];
        let mut texts: Vec<_> = folders.iter().flat_map(|folder| read_literals(folder, "fn ")).collect();
        texts.retain(|text| PARAPHRASES.iter().any(|paraphrase| text.to_lowercase().contains(paraphrase)));
        assert_eq!(texts, [""; 0]);
    }
}
