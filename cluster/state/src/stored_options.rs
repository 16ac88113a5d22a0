//! The stored format of [`RolloutOptions`], for `#[serde(with = …)]`. Its fields belong to several schemas, which its crate does
//! not know.

use std::collections::BTreeSet;

use kenger_types::HealthPath;
use kenger_types::rollout_options::{AllowedChange, MetricQuery, RolloutOptions, TextRule};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::since;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Stored {
    #[serde(with = "since::v4")]
    checks: Vec<HealthPath>,
    #[serde(with = "since::v4")]
    allow: BTreeSet<AllowedChange>,
    #[serde(with = "since::v4")]
    no_retry: bool,
    #[serde(with = "since::v4")]
    no_cookie: bool,
    #[serde(with = "since::v5")]
    accepted: BTreeSet<String>,
    #[serde(with = "since::v5")]
    texts: Vec<TextRule>,
    #[serde(with = "since::v5")]
    queries: Vec<MetricQuery>,
    #[serde(with = "since::v6")]
    diverted: BTreeSet<String>,
}

pub(crate) fn serialize<S: Serializer>(options: &RolloutOptions, serializer: S) -> Result<S::Ok, S::Error> {
    let RolloutOptions { checks, allow, no_retry, no_cookie, accepted, texts, queries, diverted, .. } =
        options.clone();
    Stored { checks, allow, no_retry, no_cookie, accepted, texts, queries, diverted }.serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<RolloutOptions, D::Error> {
    let stored = Stored::deserialize(deserializer)?;

    let mut options = RolloutOptions::default();
    options.checks = stored.checks;
    options.allow = stored.allow;
    options.no_retry = stored.no_retry;
    options.no_cookie = stored.no_cookie;
    options.accepted = stored.accepted;
    options.texts = stored.texts;
    options.queries = stored.queries;
    options.diverted = stored.diverted;
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The compiler cannot check this, because [`RolloutOptions`] is not exhaustive.
    #[test]
    fn each_option_is_stored() {
        let stored = format!("{:?}", Stored::default());
        assert_eq!(stored.replace("Stored", "RolloutOptions"), format!("{:?}", RolloutOptions::default()));
    }
}
