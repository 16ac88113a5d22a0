//! Splits: how the traffic of a namespace is divided among the versions of its service.
//!
//! A node belongs to the version in its `metadata.version`, and gets requests of that version by its weight. So the
//! share of a version does not depend on the number of its nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use derive_more::Display;
use schemars::{JsonSchema, json_schema};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::SPLIT_MAX_VERSIONS;
use crate::schema::describe;
use crate::unique_keys::read_map;
use crate::{FieldName, Invalid, RuleValue, ServiceVersion, parse};

/// Stands for all versions that a split does not list.
pub const OTHER_VERSIONS: &str = "*";

/// A part of traffic, in steps of 0.01%. In JSON it is a number of percent, such as `5` or `0.01`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Share(u16);

describe!(Share, "A percentage with at most two decimals.", { "type": "number", "minimum": 0, "maximum": 100 });

impl Share {
    /// No traffic.
    pub const NONE: Share = Share(0);
    /// All traffic.
    pub const ALL: Share = Share(10_000);

    /// Returns a share of at most 100 percent.
    pub const fn percent(percent: u16) -> Self {
        Self(if percent > 100 { Self::ALL.0 } else { percent * 100 })
    }

    /// Returns the rest to 100%.
    #[must_use]
    pub const fn rest(self) -> Self {
        Self(Self::ALL.0 - self.0)
    }

    /// Returns the share in hundredths of a percent: 0 to 10000.
    pub const fn get(self) -> u16 {
        self.0
    }

    pub(crate) fn from_hundredths(number: u16) -> Result<Self, Invalid> {
        if number > Self::ALL.0 { Err(Self::rule(&Share(number))) } else { Ok(Self(number)) }
    }

    /// Accepts only numbers with at most two decimals.
    fn from_percent(percent: f64) -> Result<Self, Invalid> {
        let hundredths = percent * 100.0;
        let all = f64::from(Self::ALL.0);
        if !(0.0..=all).contains(&hundredths) || (hundredths - hundredths.round()).abs() > 1e-6 {
            return Err(Self::rule(&percent));
        }
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is 0 to 10000")]
        let hundredths = hundredths.round() as u16;
        Ok(Self(hundredths))
    }

    fn rule(given: &dyn fmt::Display) -> Invalid {
        Invalid(format!("a share is 0 to 100 percent with at most two decimals, not {given}"))
    }
}

/// Reads `5%`, `5` or `0.01%`.
impl FromStr for Share {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let text = parse::trim(text);
        let number = text.strip_suffix(['%', '％']).unwrap_or(text).trim_end();
        let percent = number.parse::<f64>().map_err(|_| Self::rule(&format_args!("{text:?}")))?;
        Self::from_percent(percent)
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}%", f64::from(self.0) / 100.0))
    }
}

impl Serialize for Share {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return serializer.serialize_u16(self.0);
        }
        match self.0 % 100 {
            0 => serializer.serialize_u16(self.0 / 100),
            _ => serializer.serialize_f64(f64::from(self.0) / 100.0),
        }
    }
}

impl<'de> Deserialize<'de> for Share {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Percent;

        impl Visitor<'_> for Percent {
            type Value = Share;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number of percent")
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<Share, E> {
                let percent = u16::try_from(number).map_err(|_| E::custom(Share::rule(&number)))?;
                self.visit_f64(f64::from(percent))
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Share, E> {
                text.parse().map_err(E::custom)
            }

            fn visit_f64<E: de::Error>(self, percent: f64) -> Result<Share, E> {
                Share::from_percent(percent).map_err(E::custom)
            }
        }

        if deserializer.is_human_readable() {
            return deserializer.deserialize_any(Percent);
        }
        Self::from_hundredths(u16::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

/// The shares of at most 8 versions, which add up to 100%. The version `*` stands for all others together; without it,
/// or with 0%, they are *held*: their nodes get no requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Shares(BTreeMap<ServiceVersion, Share>);

describe!(
    Shares,
    "The share of each version; `*` is all others. The sum is 100.",
    |generator| json_schema!({
        "type": "object",
        "propertyNames": generator.subschema_for::<ServiceVersion>(),
        "additionalProperties": generator.subschema_for::<Share>(),
        "minProperties": 1,
        "maxProperties": SPLIT_MAX_VERSIONS,
    })
);

impl Shares {
    /// Returns all listed versions with their shares, in the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&ServiceVersion, Share)> {
        self.0.iter().map(|(version, share)| (version, *share))
    }

    /// Returns whether the version is named, with any share.
    pub fn lists(&self, version: &ServiceVersion) -> bool {
        self.0.contains_key(version)
    }

    /// Returns the position in the list to which nodes of this version belong: its own, or that of `*`. `None`: the version
    /// is not listed and gets no traffic.
    pub fn position(&self, version: &str) -> Option<usize> {
        let find = |name: &str| self.0.keys().position(|listed| listed.as_str() == name);
        find(version).or_else(|| find(OTHER_VERSIONS))
    }

    /// Returns the share to which nodes of this version belong. All versions that are not listed have one in common.
    pub fn of(&self, version: &str) -> Share {
        self.position(version).and_then(|position| self.0.values().nth(position)).copied().unwrap_or_default()
    }
}

impl Shares {
    /// Returns how requests are divided among versions, in any unit. `weights`: the sum of the weights of each version's online
    /// nodes. Versions that are not listed divide one share by them.
    pub fn requests(&self, weights: &BTreeMap<ServiceVersion, u64>) -> BTreeMap<ServiceVersion, u64> {
        let others: u64 = weights
            .iter()
            .filter(|(version, _)| !self.0.contains_key(*version))
            .map(|(_, weight)| weight)
            .sum();
        let requests = |(version, weight): (&ServiceVersion, &u64)| {
            let part =
                if self.0.contains_key(version) { others.max(1) * u64::from(*weight > 0) } else { *weight };
            (version.clone(), part * u64::from(self.of(version.as_str()).get()))
        };
        weights.iter().map(requests).collect()
    }

    /// Gives a version what the others leave of the requests.
    ///
    /// # Errors
    /// The others have more than 100%, or there are too many.
    pub fn with_rest(
        mut shares: BTreeMap<ServiceVersion, Share>,
        version: ServiceVersion,
    ) -> Result<Self, Invalid> {
        let used = shares.values().fold(0_u16, |sum, share| sum.saturating_add(share.0));
        shares.insert(version, Share(Share::ALL.0.saturating_sub(used)));
        shares.try_into()
    }

    /// Gives a version all requests.
    pub fn only(version: ServiceVersion) -> Self {
        Self(BTreeMap::from([(version, Share::ALL)]))
    }

    /// Gives a version this share, and the other one the rest.
    pub fn between(version: ServiceVersion, share: Share, other: ServiceVersion) -> Self {
        Self(BTreeMap::from([(other, share.rest()), (version, share)]))
    }
}

impl<'de> Deserialize<'de> for Shares {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::try_from(read_map(from)?).map_err(de::Error::custom)
    }
}

impl TryFrom<BTreeMap<ServiceVersion, Share>> for Shares {
    type Error = Invalid;

    fn try_from(shares: BTreeMap<ServiceVersion, Share>) -> Result<Self, Invalid> {
        if shares.len() > SPLIT_MAX_VERSIONS {
            let count = shares.len();
            return Err(Invalid(format!(
                "a split must list at most {SPLIT_MAX_VERSIONS} versions, not {count}"
            )));
        }
        let sum: u32 = shares.values().map(|share| u32::from(share.0)).sum();
        if sum != u32::from(Share::ALL.0) {
            let sum = f64::from(sum) / 100.0;
            return Err(Invalid(format!("the shares must add up to 100%, not to {sum}%")));
        }
        Ok(Self(shares))
    }
}

/// A property of a request. As text: `header:NAME`, `cookie:NAME` or `address`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Display)]
#[serde(rename_all = "snake_case")]
pub enum RequestKey {
    /// The value of this header.
    #[display("header:{_0}")]
    Header(FieldName),
    /// The value of this cookie.
    #[display("cookie:{_0}")]
    Cookie(FieldName),
    /// The address of the client.
    #[display("address")]
    Address,
}

impl FromStr for RequestKey {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        match text.split_once(':') {
            Some((kind, name)) if parse::is_keyword(kind, "header") => {
                Ok(Self::Header(parse::trim(name).parse()?))
            }
            Some((kind, name)) if parse::is_keyword(kind, "cookie") => {
                Ok(Self::Cookie(parse::trim(name).parse()?))
            }
            None if parse::is_keyword(text, "address") => Ok(Self::Address),
            _ => Err(Invalid(format!("{text:?} is not header:NAME, cookie:NAME or address"))),
        }
    }
}

/// Sends requests with this value to this version, whatever its share is. As text: `KEY=VALUE=VERSION`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Display)]
#[display("{key}={value}={version}")]
pub struct SplitRule {
    /// The property to look at.
    pub key: RequestKey,
    /// The value that it must have.
    pub value: RuleValue,
    /// The version that gets the request. If none of its nodes can serve, the request is sent as if there were no rule.
    pub version: ServiceVersion,
}

impl FromStr for SplitRule {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let parts = text.split_once('=').and_then(|(key, rest)| Some((key, rest.rsplit_once('=')?)));
        let Some((key, (value, version))) = parts else {
            return Err(Invalid(format!(
                "{text:?} is not KEY=VALUE=VERSION, such as header:x-canary=always=v2"
            )));
        };
        Ok(Self {
            key: key.parse()?,
            value: parse::trim(value).parse()?,
            version: ServiceVersion::from_label(version)?,
        })
    }
}

/// Divides the traffic of a namespace among versions.
///
/// The version of a request is chosen by the first rule that matches, or by the *place* of the request, a number from 0 to
/// 9999. The shares, in the order of their versions, divide these numbers. Without `sticky`, the place is random.
/// Otherwise, it is the number in the first 8 bytes of SHA-256 of the text `SALT:VALUE`, modulo 10000, so that all gateways
/// choose the same version for a user. `sdk/contract/split_set.json` has examples. While several services are released together,
/// the old version of each has the first places, so that a user gets only old or only new versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Split {
    /// The shares of the versions.
    pub shares: Shares,
    /// Requests with the same value get the same version. Requests without a value are divided at random.
    pub sticky: Option<RequestKey>,
    /// At most 16; the first one that matches counts.
    pub rules: Vec<SplitRule>,
    /// Stays the same while the shares change, so that with two versions, a growing share only adds users.
    pub salt: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(json: &str) -> Result<Shares, String> {
        serde_json::from_str(json).map_err(|error| error.to_string())
    }

    #[test]
    fn shares_are_percent_with_two_decimals() {
        for (text, json, hundredths) in [("5%", "5", 500), ("0.01%", "0.01", 1), ("99.99", "99.99", 9_999)] {
            let share: Share = text.parse().unwrap();
            assert_eq!(share.get(), hundredths);
            assert_eq!(serde_json::to_string(&share).unwrap(), json);
            assert_eq!(serde_json::from_str::<Share>(json).unwrap(), share);
        }
        assert_eq!(format!("{:>6}", "0.5%".parse::<Share>().unwrap()), "  0.5%");
        for wrong in ["100.01", "-1", "0.001", "NaN", "", "five", "1e9"] {
            let error = wrong.parse::<Share>().unwrap_err().to_string();
            assert!(error.starts_with("a share is 0 to 100 percent"), "{error}");
        }
    }

    #[test]
    fn all_hundredths_survive_both_texts() {
        for hundredths in 0..=Share::ALL.get() {
            let share = Share(hundredths);
            assert_eq!(share.to_string().parse(), Ok(share));
            let json = serde_json::to_string(&share).unwrap();
            assert_eq!(serde_json::from_str::<Share>(&json).unwrap(), share, "{json}");
        }
    }

    #[test]
    fn the_shares_of_a_split_add_up_to_100_percent() {
        let two = shares(r#"{"v2": 0.5, "v1": 99.5}"#).unwrap();
        assert_eq!(two.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["v1", "v2"]);
        assert!(shares(r#"{"v2": 5, "v1": 94}"#).unwrap_err().contains("not to 99%"));
        assert!(shares("{}").unwrap_err().contains("not to 0%"));
        let nine: BTreeMap<_, _> = (0..9).map(|i| (i.to_string(), u8::from(i == 0) * 100)).collect();
        assert!(shares(&serde_json::to_string(&nine).unwrap()).unwrap_err().contains("at most 8 versions"));
    }

    #[test]
    fn versions_that_are_not_listed_divide_the_rest_by_their_weights() {
        let version = |name: &str| name.parse::<ServiceVersion>().unwrap();
        let shares = Shares::with_rest([(version("v1"), Share::percent(60))].into(), version("*")).unwrap();
        let weights = [("v1", 1), ("v2", 30), ("v3", 10)].map(|(name, weight)| (version(name), weight));
        let requests = shares.requests(&weights.into());
        assert_eq!(requests.into_values().collect::<Vec<_>>(), [40 * 6_000, 30 * 4_000, 10 * 4_000]);
        let too_much =
            [("v1", 60), ("v2", 50)].map(|(name, percent)| (version(name), Share::percent(percent)));
        assert!(Shares::with_rest(too_much.into(), version("*")).is_err());
    }

    #[test]
    fn versions_that_are_not_listed_have_the_share_of_the_asterisk() {
        let without = shares(r#"{"v1": 95, "v2": 5}"#).unwrap();
        assert_eq!((without.position("v2"), without.position("v3")), (Some(1), None));
        assert_eq!(without.of("v3"), Share::NONE);
        let with = shares(r#"{"*": 100, "v2": 0}"#).unwrap();
        assert_eq!((with.of("v3"), with.of(""), with.of("v2")), (Share::ALL, Share::ALL, Share::NONE));
        assert_eq!((with.position("v3"), with.position("v2")), (Some(0), Some(1)));
    }

    #[test]
    fn keys_and_rules_have_a_text_form() {
        for text in ["header:x-user", "cookie:uid", "address"] {
            assert_eq!(text.parse::<RequestKey>().unwrap().to_string(), text);
        }
        for wrong in ["header", "header:", "cookie:a b", "ip", "address:1"] {
            assert!(wrong.parse::<RequestKey>().is_err(), "{wrong}");
        }
        let rule: SplitRule = "header:x-canary=a=b=v2".parse().unwrap();
        assert_eq!((rule.value.as_str(), rule.version.as_str()), ("a=b", "v2"));
        assert_eq!(rule.to_string(), "header:x-canary=a=b=v2");
        assert!("header:x-canary=always".parse::<SplitRule>().is_err());
    }
}
