//! Query parameters. An error names the parameter.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::str::FromStr;

use kenger_types::limits::FILTER_MAX_NAMESPACES;
use kenger_types::{NamespaceName, parse};

use crate::error::HttpError;

/// The parameters of one request.
#[derive(Debug)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Parses a query string. Unknown parameters are refused: with a misspelt `ns`, a list would have the nodes
    /// of all namespaces.
    pub(crate) fn parse(raw: Option<&str>, known: &[&str]) -> Result<Self, HttpError> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        for (name, value) in form_urlencoded::parse(raw.unwrap_or("").as_bytes()) {
            let name = if name == "namespace" { "ns".into() } else { name };
            if !known.contains(&&*name) {
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                return Err(HttpError::invalid(
                    name,
                    format!("is not a parameter of this path, which has {known}"),
                ));
            }
            if pairs.iter().any(|(other, _)| *other == name) {
                return Err(HttpError::invalid(name, "is given twice"));
            }
            pairs.push((name.into_owned(), value.into_owned()));
        }
        Ok(Self(pairs))
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn value<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, HttpError> {
        self.text(name).map(|text| text.parse().map_err(|e| HttpError::invalid(name, e))).transpose()
    }

    /// `?ns=a,b`
    pub(crate) fn namespaces(&self) -> Result<Option<BTreeSet<NamespaceName>>, HttpError> {
        let Some(text) = self.text("ns") else { return Ok(None) };
        let names = BTreeSet::from_iter(parse::list(text).map_err(|e| HttpError::invalid("ns", e))?);
        if names.len() > FILTER_MAX_NAMESPACES {
            return Err(HttpError::invalid(
                "ns",
                format!("{} namespaces are more than the limit of {FILTER_MAX_NAMESPACES}", names.len()),
            ));
        }
        Ok(Some(names))
    }

    /// Returns true for `?consistency=stale`, which reads this member's own state without a quorum.
    pub(crate) fn is_stale(&self) -> Result<bool, HttpError> {
        self.choice("consistency", "linearizable", "stale")
    }

    /// Reads a parameter with two possible values. Returns true if it has the value `other`.
    pub(crate) fn choice(&self, name: &str, default: &str, other: &str) -> Result<bool, HttpError> {
        let Some(text) = self.text(name) else { return Ok(false) };
        parse::keyword(text, &[(default, false), (other, true)]).map_err(|e| HttpError::invalid(name, e))
    }

    /// Reads a boolean parameter, which defaults to false.
    pub(crate) fn boolean(&self, name: &str) -> Result<bool, HttpError> {
        self.text(name).map_or(Ok(false), parse::boolean).map_err(|e| HttpError::invalid(name, e))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kenger_types::Revision;

    const KNOWN: [&str; 3] = ["ns", "since", "consistency"];

    fn field<T: std::fmt::Debug>(result: Result<T, HttpError>) -> String {
        result.unwrap_err().error().field.clone().unwrap()
    }

    #[test]
    fn parameters_are_decoded_and_namespace_is_another_spelling_of_ns() {
        let query = Query::parse(Some("namespace=a%2Cb,c&since=7&consistency=stale"), &KNOWN).unwrap();
        let names: Vec<_> = query.namespaces().unwrap().unwrap().into_iter().map(String::from).collect();
        assert_eq!(names, ["a", "b", "c"]);
        assert_eq!(query.value("since").unwrap(), Some(Revision(7)));
        assert!(query.is_stale().unwrap());
        let none = Query::parse(None, &KNOWN).unwrap();
        assert_eq!(none.namespaces().unwrap(), None);
        assert!(!none.is_stale().unwrap());
    }

    #[test]
    fn unknown_repeated_and_wrong_parameters_are_named() {
        assert_eq!(field(Query::parse(Some("nss=a"), &KNOWN)), "nss");
        assert_eq!(field(Query::parse(Some("ns=a&namespace=b"), &KNOWN)), "ns");
        assert_eq!(field(Query::parse(Some("ns="), &KNOWN).unwrap().namespaces()), "ns");
        assert_eq!(field(Query::parse(Some("ns=a,,b"), &KNOWN).unwrap().namespaces()), "ns");
        assert_eq!(field(Query::parse(Some("ns=%ff"), &KNOWN).unwrap().namespaces()), "ns");
        assert_eq!(field(Query::parse(Some("ns=a/b"), &KNOWN).unwrap().namespaces()), "ns");
        assert_eq!(
            field(Query::parse(Some("since=-1"), &KNOWN).unwrap().value::<Revision>("since")),
            "since"
        );
        assert_eq!(
            field(Query::parse(Some("consistency=eventual"), &KNOWN).unwrap().is_stale()),
            "consistency"
        );
    }

    #[test]
    fn a_filter_is_bounded() {
        let names: Vec<_> = (0..=FILTER_MAX_NAMESPACES).map(|i| format!("n{i}")).collect();
        let query = Query::parse(Some(&format!("ns={}", names.join(","))), &KNOWN);
        assert_eq!(field(query.unwrap().namespaces()), "ns");
    }
}
