//! Keeps each request to the new or to the old versions of all services of a release.
//!
//! The first gateway draws the version and marks the request; gateways of the other services follow the mark. It is a member of
//! the W3C header `baggage`, which tracing libraries copy from a request to all requests that it causes:
//! `kenger-RELEASE=new.421`. The number is the place of the request (see `kenger_types::split`). It is missing if the request did
//! not get its version by the shares, and so says nothing about them.
//!
//! RELEASE is a hash with the id of the cluster, which clients from outside do not know: they cannot choose a version.

use kenger_types::rollout::Rollout;
use kenger_types::{ClusterId, Share};
use sha2::{Digest, Sha256};

use crate::head::RequestHead;

const BAGGAGE: &str = "baggage";

/// The old or the new versions of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    New,
    Old,
}

impl Side {
    pub(crate) fn other(self) -> Self {
        if self == Side::New { Side::Old } else { Side::New }
    }

    fn name(self) -> &'static str {
        match self {
            Side::New => "new",
            Side::Old => "old",
        }
    }
}

/// The part of a service in a release of several ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::routing) struct Release {
    /// The key of the mark.
    key: String,
}

impl Release {
    /// Returns `None` if the rollout has only one service.
    pub(in crate::routing) fn new(cluster_id: ClusterId, rollout: &Rollout) -> Option<Self> {
        if rollout.with.is_empty() {
            return None;
        }
        let hash = Sha256::digest(format!("{cluster_id}:{}", rollout.id));
        let hash: String = hash.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
        Some(Self { key: format!("kenger-{hash}") })
    }

    #[cfg(test)]
    pub(in crate::routing) fn example() -> Self {
        Self { key: "kenger-1".to_owned() }
    }

    /// Returns the mark of a request.
    pub(in crate::routing) fn read(&self, head: &RequestHead) -> Option<(Side, Option<u16>)> {
        let value = members(head).find_map(|member| value(member, &self.key))?;
        let (name, place) = value.split_once('.').map_or((value, None), |(name, place)| (name, Some(place)));
        let side = [Side::New, Side::Old].into_iter().find(|side| side.name() == name)?;
        let place = place.map(|place| place.parse().ok().filter(|place| *place < Share::ALL.get()));
        // A mark with a wrong number is not ours.
        if place == Some(None) { None } else { Some((side, place.flatten())) }
    }

    pub(in crate::routing) fn mark(&self, side: Side, place: Option<u16>) -> Mark {
        let place = place.map_or_else(String::new, |place| format!(".{place}"));
        Mark { key: self.key.clone(), value: format!("{}{place}", side.name()) }
    }
}

/// A mark for a request to a node.
#[derive(Debug)]
pub(crate) struct Mark {
    key: String,
    value: String,
}

impl Mark {
    /// Returns the mark for a retry on the old versions.
    pub(crate) fn into_old(self) -> Self {
        Self { value: Side::Old.name().to_owned(), ..self }
    }

    /// Replaces the mark in the head of a request. Some libraries read only the first line of `baggage`, so that there must be
    /// only one.
    pub(crate) fn write(&self, head: &mut RequestHead) {
        let Self { key, value: mark } = self;
        let mut line = format!("{key}={mark}").into_bytes();
        for other in members(head).filter(|member| value(member, key).is_none()) {
            line.extend_from_slice(b", ");
            line.extend_from_slice(other);
        }
        head.replace(BAGGAGE, &line);
    }
}

/// Returns the members of the header `baggage`: `KEY=VALUE`, perhaps with properties after a `;`.
fn members(head: &RequestHead) -> impl Iterator<Item = &[u8]> {
    let members =
        head.values(BAGGAGE).flat_map(|line| line.split(|byte| *byte == b',')).map(<[u8]>::trim_ascii);
    members.filter(|member| !member.is_empty())
}

/// Returns the value of a member if it has this key.
fn value<'a>(member: &'a [u8], key: &str) -> Option<&'a str> {
    let value = member.strip_prefix(key.as_bytes())?.trim_ascii_start().strip_prefix(b"=")?;
    Some(str::from_utf8(value).ok()?.split(';').next()?.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(lines: &[&str]) -> RequestHead {
        let mut head = RequestHead::default();
        head.push(b"GET / HTTP/1.1\r\n");
        lines.iter().for_each(|line| head.push_line(b"Baggage", line.as_bytes()));
        head
    }

    fn release() -> Release {
        Release::example()
    }

    #[test]
    fn a_mark_replaces_an_earlier_one_and_keeps_the_rest() {
        let mut head = head(&["user=ada;x=1, kenger-1 = old.7 ;a", "kenger-12=new, b=2"]);
        assert_eq!(release().read(&head), Some((Side::Old, Some(7))));
        release().mark(Side::New, Some(9_999)).write(&mut head);
        let lines: Vec<_> = head.values(BAGGAGE).collect();
        assert_eq!(lines, [b"kenger-1=new.9999, user=ada;x=1, kenger-12=new, b=2"]);
        assert_eq!(release().read(&head), Some((Side::New, Some(9_999))));
        release().mark(Side::Old, None).write(&mut head);
        assert_eq!(release().read(&head), Some((Side::Old, None)));
    }

    #[test]
    fn other_texts_are_no_marks() {
        for line in [
            "",
            "kenger-1",
            "kenger-1=",
            "kenger-1=new.",
            "kenger-1=new.10000",
            "kenger-1=newer",
            "kenger-2=new",
        ] {
            assert_eq!(release().read(&head(&[line])), None, "{line}");
        }
    }

    /// A quadratic rewrite would copy terabytes here, and run into the timeout of the test runner.
    #[test]
    fn a_mark_is_added_to_a_huge_header() {
        let member = format!("a={}", "b".repeat(40));
        let members = vec![member.as_str(); 400_000];
        let mut head = head(&members);

        release().mark(Side::New, None).write(&mut head);

        let expected = format!("kenger-1=new, {}", members.join(", "));
        assert!(head.values(BAGGAGE).eq([expected.as_bytes()]));
    }
}
