//! The stored format of [`RolloutOptions`], for `#[serde(with = …)]`. Its fields belong to several schemas, which its crate does
//! not know.

use std::collections::BTreeSet;

use kenger_types::HealthPath;
use kenger_types::rollout_options::{AllowedChange, MetricQuery, RolloutOptions, TextRule};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::since;

#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(with = "since::v4")]
    v4: (Vec<HealthPath>, BTreeSet<AllowedChange>, bool, bool),
    #[serde(with = "since::v5")]
    v5: (BTreeSet<String>, Vec<TextRule>, Vec<MetricQuery>),
    #[serde(with = "since::v6")]
    v6: BTreeSet<String>,
}

pub(crate) fn serialize<S: Serializer>(options: &RolloutOptions, serializer: S) -> Result<S::Ok, S::Error> {
    let RolloutOptions { checks, allow, no_retry, no_cookie, accepted, texts, queries, diverted, .. } =
        options.clone();
    Stored { v4: (checks, allow, no_retry, no_cookie), v5: (accepted, texts, queries), v6: diverted }
        .serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<RolloutOptions, D::Error> {
    let stored = Stored::deserialize(deserializer)?;

    let mut options = RolloutOptions::default();
    (options.checks, options.allow, options.no_retry, options.no_cookie) = stored.v4;
    (options.accepted, options.texts, options.queries) = stored.v5;
    options.diverted = stored.v6;
    Ok(options)
}
