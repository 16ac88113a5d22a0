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
    let (v4, v5, v6) = options.clone().into_stored_fields();
    Stored { v4, v5, v6 }.serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<RolloutOptions, D::Error> {
    let Stored { v4, v5, v6 } = Stored::deserialize(deserializer)?;
    Ok(RolloutOptions::from_stored_fields((v4, v5, v6)))
}
