//! Parses the labels `kenger.*`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use kenger_types::limits::METADATA_VALUE_MAX_BYTES;
use kenger_types::policy::ReplayPattern;
use kenger_types::route::RouteKey;
use kenger_types::{HealthPath, Invalid, NamespaceName, Port, ServiceVersion, parse};
use kengerctl::shared::host_to_ascii;

use super::container::LabelMap;
use crate::driver;

const NAMESPACE: &str = "kenger.ns";
const PORT: &str = "kenger.port";
const ROUTE: &str = "kenger.route";
const HEALTH: &str = "kenger.health";
pub(super) const VERSION: &str = "kenger.version";
const REPLAY: &str = "kenger.replay";
const ALL: [&str; 6] = [NAMESPACE, PORT, ROUTE, HEALTH, VERSION, REPLAY];

const ROUTES_MAX: usize = 32;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Labels {
    pub(super) namespace: NamespaceName,
    pub(super) port: Port,
    pub(super) routes: BTreeSet<RouteKey>,
    pub(super) health: Option<HealthLabel>,
    pub(super) version: Option<ServiceVersion>,
    /// The patterns, as a node's metadata has them.
    pub(super) replay: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum HealthLabel {
    Http(HealthPath),
    Tcp,
}

/// Also true for `Kenger.ns` and `kenger_ns`, so that a slip is not silently ignored.
pub(super) fn is_ours(key: &str) -> bool {
    let key = normalize(key);
    key.starts_with("kenger.") || ALL.contains(&key.replace(['_', '-'], ".").as_str())
}

pub(super) fn has_any(labels: &LabelMap) -> bool {
    labels.keys().any(|key| is_ours(key))
}

pub(super) fn normalize(key: &str) -> String {
    parse::trim(key).to_ascii_lowercase()
}

/// In Compose's list form, `- kenger.port="8000"` keeps its quotes.
fn unquote(value: &str) -> &str {
    let value = parse::trim(value);
    let inner = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    inner.map_or(value, parse::trim)
}

impl Labels {
    /// Returns `None` if no label is ours. The engine merges the `inherited` labels of an image into those of its containers, so
    /// a label with the image's value counts as the image's, and is left out.
    pub(super) fn parse(all: &LabelMap, inherited: &LabelMap) -> Result<Option<Self>, String> {
        let mut values = BTreeMap::new();
        for (key, value) in
            all.iter().filter(|(key, value)| is_ours(key) && inherited.get(*key) != Some(value))
        {
            let known = ALL.into_iter().find(|known| *known == normalize(key));
            let known =
                known.ok_or_else(|| format!("{key:?} is unknown; the labels are {}", ALL.join(", ")))?;
            if values.insert(known, unquote(value)).is_some() {
                return Err(format!("{known} is set twice"));
            }
        }
        if values.is_empty() {
            return Ok(None);
        }

        let missing = |key| match inherited.contains_key(key) {
            true => format!(
                "{key} has the value of the image's label, which does not count; remove it from the image"
            ),
            false => format!("{key} is missing or empty"),
        };
        Ok(Some(Self {
            namespace: read(&values, NAMESPACE, str::parse)?.ok_or_else(|| missing(NAMESPACE))?,
            port: read(&values, PORT, port)?.ok_or_else(|| missing(PORT))?,
            routes: read(&values, ROUTE, routes)?.unwrap_or_default(),
            health: read(&values, HEALTH, health)?,
            version: read(&values, VERSION, driver::version)?,
            replay: read(&values, REPLAY, replay)?,
        }))
    }
}

/// An empty value counts as unset, as `${VARIABLE:-}` intends.
fn read<T, E: Display>(
    values: &BTreeMap<&str, &str>,
    key: &str,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Option<T>, String> {
    let value = values.get(key).filter(|value| !value.is_empty());
    value.map(|value| parse(value).map_err(|error| format!("{key}={value:?}: {error}"))).transpose()
}

fn port(text: &str) -> Result<Port, &'static str> {
    let number = text.strip_suffix("/tcp").unwrap_or(text);
    number.parse().map_err(|_| "must be the one port on which the server listens inside the container")
}

fn routes(text: &str) -> Result<BTreeSet<RouteKey>, Invalid> {
    let items = Vec::from_iter(text.lines().flat_map(parse::items));
    if items.len() > ROUTES_MAX {
        return Err(Invalid(format!("must have at most {ROUTES_MAX} routes")));
    }
    items.into_iter().map(|item| host_to_ascii(item)?.parse()).collect()
}

fn health(text: &str) -> Result<HealthLabel, Invalid> {
    match text {
        _ if parse::is_keyword(text, "tcp") => Ok(HealthLabel::Tcp),
        _ if text.starts_with('/') => text.parse().map(HealthLabel::Http),
        _ => Err(Invalid("must be a path such as /healthz, or tcp".to_owned())),
    }
}

fn replay(text: &str) -> Result<String, Invalid> {
    let list = Vec::from_iter(ReplayPattern::parse_list(text)?.iter().map(ToString::to_string)).join(",");
    match list.len() {
        0 => Ok("none".to_owned()),
        1..=METADATA_VALUE_MAX_BYTES => Ok(list),
        _ => Err(Invalid(format!(
            "must have at most {METADATA_VALUE_MAX_BYTES} bytes; use `kengerctl policy set --replay` for a longer list"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(text: &str) -> LabelMap {
        let pairs = text.split('|').filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn parse(text: &str) -> Result<Option<Labels>, String> {
        Labels::parse(&map(text), &LabelMap::new())
    }

    #[test]
    fn the_usual_spellings_mean_the_same() {
        let plain = parse("kenger.ns=shop|kenger.port=80|kenger.route=a.test,xn--bcher-kva.test/x").unwrap();
        assert_eq!(plain.as_ref().unwrap().routes.len(), 2);
        for typed in [
            "kenger.ns = shop|Kenger.Port=\"80\"|kenger.route='A.test, bücher.test/x/'",
            "\u{feff}kenger.ns=shop\r|kenger.port=80/tcp|kenger.route=https://a.test/,bücher.test/x,|kenger.version=",
            "kenger.ns=shop\u{a0}|kenger.port= 80|kenger.route=a.test\nbücher.test/x\n|kenger-team=7",
        ] {
            assert_eq!(parse(typed).as_ref(), Ok(&plain), "{typed}");
        }
    }

    #[test]
    fn replay_patterns_become_one_line() {
        for (typed, expected) in [
            ("'/a/*, /b'", Some("/a/*,/b")),
            ("/a/*\n/b\n", Some("/a/*,/b")),
            ("None", Some("none")),
            ("", None),
        ] {
            let labels = parse(&format!("kenger.ns=shop|kenger.port=80|kenger.replay={typed}"));
            assert_eq!(labels.unwrap().unwrap().replay.as_deref(), expected);
        }
    }

    #[test]
    fn an_error_names_the_label() {
        for (wrong, expected) in [
            ("kenger.namespace=shop", "\"kenger.namespace\" is unknown"),
            ("kenger_route=a.test", "\"kenger_route\" is unknown"),
            ("KENGER.NS=cart", "kenger.ns is set twice"),
            ("kenger.ns=", "kenger.ns is missing"),
            ("kenger.ns=a\nb", "kenger.ns=\"a\\nb\""),
            ("kenger.port=8080:80", "inside the container"),
            ("kenger.port=0", "kenger.port=\"0\""),
            ("kenger.route=Host(`a.test`)", "is not a host"),
            ("kenger.route=a.test,,b.test", "kenger.route="),
            ("kenger.health=true", "or tcp"),
            ("kenger.replay=true", "such as /posts/*, or all"),
            (&format!("kenger.replay={}", format!("/{} ", "a".repeat(99)).repeat(6)), "at most 512 bytes"),
            ("kenger.version=*", "must name one version"),
            (&format!("kenger.route={}", "a.test,".repeat(ROUTES_MAX + 1)), "at most 32"),
        ] {
            let error = parse(&format!("kenger.ns=shop|kenger.port=80|{wrong}")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn only_the_labels_that_differ_from_the_images_count() {
        let image = "kenger.ns=bank|kenger.port=1|kenger.route=bank.test|kenger.other=1";
        let with = |own| Labels::parse(&map(&format!("{image}|{own}")), &map(image));
        assert_eq!(with(""), Ok(None));
        assert_eq!(with("kenger.ns=shop|kenger.port=80"), parse("kenger.ns=shop|kenger.port=80"));
        assert!(with("kenger.ns=shop").unwrap_err().contains("kenger.port has the value of the image's"));
    }
}
