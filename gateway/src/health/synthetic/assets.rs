//! Loads the scripts and stylesheets of one version, and remembers which of them work.

use std::collections::VecDeque;
use std::time::Duration;

use kenger_judge::{Word, without_query};
use kenger_types::outcome::Outcome;
use kenger_types::{Reason, reason};
use tokio::time::Instant;
use url::Url;

use super::request::Reply;
use super::visitor::{Destination, Visitor};
use crate::fault::{AssetDefect, AssetKind};

/// Beyond this, the least recently loaded assets are forgotten.
const REMEMBERED_MAX: usize = 1_024;
/// After this time, a round leaves the remaining assets to the next one.
const LOADING_TIME_MAX: Duration = Duration::from_secs(2);
const SHOWN_PATH_BYTES_MAX: usize = 128;

/// From the most specific to the least: the path with the query, with the shape of the query, and alone; its shape, its top
/// directory, and nothing.
type Likeness = [String; 6];
/// Indexes into a [`Likeness`].
const SAME_URL: usize = 0;
const SAME_PATH: usize = 2;
const SAME_SHAPE: usize = 3;

fn likeness(url: &Url) -> Likeness {
    let path = without_query(url.path());
    let directory = path.trim_start_matches('/').split_once('/').unwrap_or_default().0;
    let query = url.query().unwrap_or_default();
    [
        format!("{path}?{query}"),
        format!("{path}?{}", shape(query)),
        path.to_owned(),
        shape(path),
        directory.to_owned(),
        String::new(),
    ]
}

/// Returns a string without its ids, which differ between builds.
fn shape(text: &str) -> String {
    let words = Word::split(text.as_bytes()).map(|(kind, word)| if kind == Word::Name { word } else { b"*" });
    String::from_utf8_lossy(&words.collect::<Vec<_>>().join(&b'-')).into_owned()
}

#[derive(Debug, Default)]
struct Asset {
    likeness: Likeness,
    failure: Option<Reason>,
    is_blank: bool,
    has_content: bool,
}

/// The latest result of each asset, oldest first.
#[derive(Debug, Default)]
pub(super) struct Assets(VecDeque<Asset>);

/// What one round has loaded.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) count: usize,
    pub(super) is_partial: bool,
    /// Present after a 429.
    pub(super) retry_after: Option<Duration>,
}

impl Assets {
    /// Selects the assets of a page to load: one that has failed only here, all new ones, and the least recently loaded one.
    pub(super) fn due(
        &self,
        visitor: &Visitor<'_>,
        urls: &[(Url, AssetKind)],
        other: &Self,
    ) -> Vec<(Url, AssetKind)> {
        let position = |url: &Url, level: usize| {
            let likeness = likeness(url);
            self.0.iter().rposition(|asset| asset.likeness[level] == likeness[level])
        };
        let own = urls.iter().filter(|(url, _)| visitor.locate(url) != Destination::Elsewhere);
        let mut own: Vec<_> = own.map(|asset| (position(&asset.0, SAME_URL), asset)).collect();
        // An asset whose query changes with each response is always new. Such assets take turns.
        own.sort_by_cached_key(|(known, (url, _))| (*known, position(url, SAME_PATH)));

        let is_suspect =
            |asset: &Asset| self.fault(asset, other).is_some() && other.lacks(asset) != Some(true);
        let suspect =
            own.iter().position(|(position, _)| position.is_some_and(|index| is_suspect(&self.0[index])));
        let suspect = suspect.map(|index| own.remove(index));
        own.truncate(own.partition_point(|(position, _)| position.is_none()) + 1);
        suspect.into_iter().chain(own).map(|(_, asset)| asset.clone()).collect()
    }

    pub(super) async fn load(&mut self, visitor: &Visitor<'_>, urls: &[(Url, AssetKind)]) -> Batch {
        let began = Instant::now();
        let mut batch = Batch::default();
        let mut loaded = Vec::new();
        for (url, kind) in urls.iter().take_while(|_| began.elapsed() < LOADING_TIME_MAX) {
            let mut asset = Asset { likeness: likeness(url), ..Asset::default() };
            asset.failure = match visitor.target(url) {
                None => Some(reason::asset_unrouted()),
                Some(target) => match visitor.load(url.clone(), target, "*/*").await {
                    None => Some(reason::redirect_loop()),
                    Some(reply) if reply.is_throttled() => {
                        batch.retry_after = Some(reply.headers.retry_after);
                        break;
                    }
                    Some(reply) => {
                        asset.is_blank = reply.is_blank();
                        asset.has_content = reply.has_content();
                        failure(&reply, *kind)
                    }
                },
            };
            loaded.push(asset);
        }

        batch.count = loaded.len();
        batch.is_partial = loaded.len() < urls.len();
        self.0.retain(|old| loaded.iter().all(|new| new.likeness != old.likeness));
        self.0.extend(loaded);
        self.0.drain(..self.0.len().saturating_sub(REMEMBERED_MAX));
        batch
    }

    /// Judges the latest batch. Returns `None` if it says nothing about this version. `is_comparable` says whether the other
    /// version serves the page, so that having no assets there means something.
    pub(super) fn verdict(
        &self,
        visitor: &Visitor<'_>,
        batch: &Batch,
        other: &Self,
        is_comparable: bool,
    ) -> Option<Result<(), Reason>> {
        let mut verdict = None;
        for asset in self.0.range(self.0.len() - batch.count..) {
            match self.fault(asset, other) {
                None => verdict = Some(Ok(())),
                Some(_) if other.lacks(asset).unwrap_or(!is_comparable) => {}
                Some(cause) => {
                    let path =
                        format!("{:.SHOWN_PATH_BYTES_MAX$}", visitor.name_of(&asset.likeness[SAME_PATH]));
                    return Some(Err(reason::asset_failed(path, cause)));
                }
            }
        }
        verdict
    }

    fn fault(&self, asset: &Asset, other: &Self) -> Option<Reason> {
        let is_emptied = asset.is_blank && self.has_lost_content(asset, other);
        asset.failure.clone().or_else(|| is_emptied.then(reason::empty_body))
    }

    /// Bundlers emit empty chunks. So all assets with this name must be empty here, and have content in the other version.
    fn has_lost_content(&self, asset: &Asset, other: &Self) -> bool {
        (SAME_URL..=SAME_SHAPE).find(|level| other.similar(asset, *level).next().is_some()).is_some_and(
            |level| {
                self.similar(asset, level).all(|own| own.is_blank)
                    && other.similar(asset, level).all(|theirs| theirs.has_content)
            },
        )
    }

    fn similar(&self, asset: &Asset, level: usize) -> impl Iterator<Item = &Asset> {
        self.0.iter().filter(move |own| own.likeness[level] == asset.likeness[level])
    }

    /// Returns whether all of this version's most similar assets fail: then the reference was already dead, or another web
    /// server has these files. Returns `None` if no asset is known.
    fn lacks(&self, asset: &Asset) -> Option<bool> {
        (0..asset.likeness.len()).find_map(|level| {
            self.similar(asset, level).map(|own| own.failure.is_some()).reduce(|all, fails| all && fails)
        })
    }
}

fn failure(reply: &Reply, kind: AssetKind) -> Option<Reason> {
    // PHP and Django label a generated script as HTML by default, and browsers run it.
    let Reply { body, headers, .. } = reply;
    let start = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body).trim_ascii_start();
    let is_mislabeled = headers.is_html && !start.starts_with(b"<");
    let content_type = if is_mislabeled { &b"text/plain"[..] } else { &headers.content_type };
    match (reply.outcome, reply.status) {
        _ if headers.is_marked_failed => Some(reason::marked_failed()),
        // Nothing is lost if an empty file is blocked.
        (_, Some(status)) if reply.has_content() => {
            AssetDefect::of(Some(kind), status, content_type, &headers.type_options).map(AssetDefect::reason)
        }
        (Outcome::Success | Outcome::Redirect, _) => None,
        (_, None) => Some(reason::no_response()),
        (_, Some(..400)) => Some(reason::broken_body()),
        (_, Some(status)) => Some(reason::returned(reason::verbatim(status))),
    }
}
