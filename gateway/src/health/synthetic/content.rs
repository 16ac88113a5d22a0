//! Recognizes a response with status 200 that is of no use to its client, such as a setup page.

use kenger_types::{Reason, reason};

use super::document::Document;
use super::request::Reply;

/// A new field or format does not make JSON this many times smaller, but an empty database does.
const SHRINK_FACTOR: usize = 4;

/// The checksums of a page's title and of its body, each on the canary and on the stable version.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fingerprints([[u32; 2]; 2]);

impl Fingerprints {
    pub(super) fn new(versions: [(&Reply, &Document); 2]) -> Self {
        let bodies = versions.map(|(reply, _)| crc32c::crc32c(&reply.body));
        let titles = versions.map(|(_, document)| crc32c::crc32c(&document.title));
        Self([if versions[0].1.title.is_empty() { bodies } else { titles }, bodies])
    }

    /// Returns whether the canary has replaced two different pages by the same new one.
    fn is_merged_with(self, other: Self) -> bool {
        self.0.into_iter().zip(other.0).any(|([canary, stable], [other_canary, other_stable])| {
            canary == other_canary && stable != other_stable && canary != stable && canary != other_stable
        })
    }
}

/// Compares successful responses of the canary and the stable version. `others` are the site's other pages.
pub(super) fn change(
    versions: [(&Reply, &Document); 2],
    mut others: impl Iterator<Item = Fingerprints>,
) -> Option<Reason> {
    let [(canary, canary_document), (stable, stable_document)] = versions;
    let own = Fingerprints::new(versions);
    let is_json = memchr::memmem::find(&stable.headers.content_type, b"json").is_some();
    if is_json && canary.headers.is_html {
        Some(reason::html_for_data())
    } else if is_json && canary.is_whole && canary.body.len() * SHRINK_FACTOR < stable.body.len() {
        Some(reason::data_gone())
    } else if stable.headers.allows_caller && !canary.headers.allows_caller {
        Some(reason::cors_denied())
    } else if canary.is_whole && canary_document.assets.is_empty() && !stable_document.assets.is_empty() {
        Some(reason::assets_gone())
    } else {
        others.any(|other| own.is_merged_with(other)).then(reason::same_page)
    }
}
