//! The text and the filter that select the items of a list.

use kenger_manifest::{idn, route_name};
use kenger_types::parse;
use serde::Deserialize;

use crate::language::Language;

/// An item of a list. It is found by the words that its row shows.
pub trait Searchable {
    fn is_found_by(&self, search: &Search) -> bool;
}

/// Selects services and nodes by their health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthFilter {
    /// Offline, failing or lost.
    Down,
    Unknown,
    Healthy,
}

impl HealthFilter {
    pub(crate) const ALL: [Self; 3] = [Self::Down, Self::Unknown, Self::Healthy];

    /// Returns the value of the query parameter `health`.
    pub(crate) fn value(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Unknown => "unknown",
            Self::Healthy => "healthy",
        }
    }

    pub(crate) fn title(self, language: Language) -> &'static str {
        match self {
            Self::Down => language.of("offline or failing", "离线或故障"),
            Self::Unknown => language.of("health unknown", "健康状况未知"),
            Self::Healthy => language.of("healthy", "健康"),
        }
    }
}

/// The default selects everything.
#[derive(Debug, Clone, Default)]
pub struct Search {
    text: String,
    lowercase: String,
    /// The name under which the text would be stored as a route. So a pasted URL finds its route.
    as_route: Option<String>,
    /// The host and port of a pasted URL, which are the address of a node.
    as_address: Option<String>,
    pub health: Option<HealthFilter>,
}

impl Search {
    pub fn new(text: &str, health: Option<HealthFilter>) -> Self {
        let text = parse::trim(text);
        let as_route = route_name(text).ok().map(|name| name.as_str().to_lowercase());
        let lowercase = text.to_lowercase();
        let as_address =
            lowercase.split_once("://").and_then(|(_, rest)| rest.split('/').next()).map(str::to_owned);
        Self { text: text.to_owned(), lowercase, as_route, as_address, health }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns true if it has words or a filter.
    pub fn is_active(&self) -> bool {
        !self.text.is_empty() || self.health.is_some()
    }

    /// Ignores letter case.
    pub fn finds(&self, text: &str) -> bool {
        self.text.is_empty() || text.to_lowercase().contains(&self.lowercase)
    }

    /// Finds an address, a URL or the name of a route in its stored spelling, and in Unicode.
    pub fn finds_name(&self, name: &str) -> bool {
        let is_route = |route: &String| name.to_lowercase().contains(route);
        self.finds(name)
            || self.as_address.as_deref() == Some(name)
            || self.as_route.as_ref().is_some_and(is_route)
            || self.finds(&idn::to_unicode(name))
    }

    /// Finds a label of the page in either language, so that colleagues can share a link.
    pub(crate) fn finds_words<T: AsRef<str>>(&self, words: impl Fn(Language) -> T) -> bool {
        [Language::English, Language::Chinese]
            .into_iter()
            .any(|language| self.finds(words(language).as_ref()))
    }

    /// Returns a link to the same results, with one more query parameter.
    pub(crate) fn link_with(&self, name: &str, value: &str) -> String {
        let mut query = form_urlencoded::Serializer::new(String::new());
        if !self.text.is_empty() {
            query.append_pair("q", &self.text);
        }
        query.extend_pairs(self.health.map(|health| ("health", health.value())));
        format!("?{}", query.append_pair(name, value).finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_is_found_in_each_spelling() {
        let name = "xn--fsqu00a.test/%E8%BD%A6";
        for text in ["例子.test", "例", " 例子。TEST ", "https://例子.test/车/", "车", "XN--FSQ", ""]
        {
            assert!(Search::new(text, None).finds_name(name), "{text}");
        }
        assert!(!Search::new("别的.test", None).finds_name(name));
    }

    #[test]
    fn a_pasted_url_finds_its_node() {
        let search = Search::new("http://127.0.0.1:80/health", None);
        assert_eq!(
            ["127.0.0.1:80", "127.0.0.1:8080"].map(|address| search.finds_name(address)),
            [true, false]
        );
    }
}
