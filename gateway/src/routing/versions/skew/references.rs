//! Learns from a sample of pages which assets each version refers to.
//!
//! Nothing else tells the version of `app.js?v=HASH` without a cookie: both versions serve it, whatever the query. Frameworks also
//! list assets in inline scripts and import maps, so this looks for URLs in the whole text instead of parsing the HTML.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use flate2::write::GzDecoder;

use super::memory::{Fact, SiteMemory};
use super::path::{Path, extend_hash, hash};
use crate::head::values;
use crate::routing::nodes::client_response::Content;
use crate::routing::versions::release::Side;

/// Maximum number of pages that one [`ScanBudget`] admits per second.
const SCANS_PER_SECOND: u64 = 5;
/// Maximum number of scanned bytes of a page, after decompression.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// Longer URLs are ignored.
const URL_BYTES_MAX: usize = 512;
/// Maximum number of segments of a relative URL.
const RELATIVE_SEGMENTS_MAX: usize = 6;

/// The next free slot. Each second has [`SCANS_PER_SECOND`] slots.
#[derive(Debug, Default)]
pub(super) struct ScanBudget(AtomicU64);

impl ScanBudget {
    pub(super) fn take(&self, now: u32) -> bool {
        let first = u64::from(now) * SCANS_PER_SECOND;
        let slots = first..first + SCANS_PER_SECOND;
        let advance =
            |next| (next != slots.end).then(|| if slots.contains(&next) { next } else { first } + 1);
        self.0.fetch_update(Relaxed, Relaxed, advance).is_ok()
    }
}

/// The versions whose pages refer to an asset.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Owners {
    #[default]
    Unknown,
    Only(Side),
    Both,
}

impl Owners {
    /// `prefix` is what a route has stripped. A `target` that ends with `?` stands for any query.
    pub(super) fn of(memory: &SiteMemory, prefix: &[u8], target: &[u8]) -> Self {
        if target.len() > URL_BYTES_MAX {
            return Self::Unknown;
        }

        let refers = |side| {
            let slashes = memchr::memrchr_iter(b'/', target).take(RELATIVE_SEGMENTS_MAX);
            let relative = slashes.map(|slash| hash(&target[slash + 1..]));
            relative
                .chain([extend_hash(hash(prefix), target)])
                .any(|url| memory.knows(side, Fact::RefersTo(url)))
        };
        match (refers(Side::Old), refers(Side::New)) {
            (false, false) => Self::Unknown,
            (true, false) => Self::Only(Side::Old),
            (false, true) => Self::Only(Side::New),
            (true, true) => Self::Both,
        }
    }

    pub(super) fn include(self, side: Side) -> bool {
        self == Self::Both || self == Self::Only(side)
    }
}

/// Reads the body of one page.
pub(crate) struct PageScanner(Box<dyn Write>);

impl PageScanner {
    /// Returns `None` unless the response with this head is HTML in a known coding.
    pub(super) fn new(memory: &Arc<SiteMemory>, side: Side, head: &[u8]) -> Option<Self> {
        values(head, "content-type").find(|value| Content::of(value) == Content::Html)?;

        let words =
            Words { memory: Arc::clone(memory), side, word: Vec::new(), remaining_bytes: PAGE_BYTES_MAX };
        match values(head, "content-encoding").next() {
            None => Some(Self(Box::new(words))),
            Some(coding) if coding.eq_ignore_ascii_case(b"gzip") => {
                Some(Self(Box::new(GzDecoder::new(words))))
            }
            Some(_) => None,
        }
    }

    /// Must be called before the client gets `data`. Returns whether it wants more.
    pub(crate) fn scan(&mut self, data: &[u8]) -> bool {
        self.0.write_all(data).and_then(|()| self.0.flush()).is_ok()
    }
}

/// Splits text at the characters that can enclose a URL.
struct Words {
    memory: Arc<SiteMemory>,
    side: Side,
    word: Vec<u8>,
    remaining_bytes: usize,
}

impl Words {
    fn learn_url(&self) -> Option<()> {
        let word =
            Some(&self.word).filter(|word| word.len() <= URL_BYTES_MAX && Path::new(word).is_asset())?;
        let word = str::from_utf8(word).ok()?.replace("&amp;", "&").replace("&#038;", "&");
        let url = word.split('#').next()?;
        let (path, query) = url.split_at(url.find('?').unwrap_or(url.len()));
        // The value of an attribute needs no quotes.
        let path = path.rsplit('=').next()?;
        let path = match path.split_once("//") {
            Some((_, rest)) => &rest[rest.find('/')?..],
            None => path.trim_start_matches("./").trim_start_matches("../"),
        };

        let asset = Path::new(path.as_bytes());
        let learn = |query| self.memory.learn(self.side, Fact::RefersTo(extend_hash(asset.hash(), query)));
        if asset.is_versioned_by(query.as_bytes()) {
            learn(query.as_bytes());
            learn(b"?");
        } else if asset.is_script_or_style() {
            learn(b"");
        }
        Some(())
    }
}

impl Write for Words {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let text = &text[..text.len().min(self.remaining_bytes)];
        self.remaining_bytes -= text.len();

        for byte in text {
            if matches!(byte, 0..=b' ' | b'"' | b'\'' | b'`' | b'<' | b'>' | b'\\') {
                self.learn_url();
                self.word.clear();
            } else if self.word.len() <= URL_BYTES_MAX {
                self.word.push(*byte);
            }
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    const GZIP: &str = "Content-Encoding: gzip\r\n";

    fn scanner(coding: &str) -> (PageScanner, Arc<SiteMemory>) {
        let memory = Arc::default();
        let head = format!("HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n{coding}");
        (PageScanner::new(&memory, Side::New, head.as_bytes()).unwrap(), memory)
    }

    fn gzip(text: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn urls_are_found_in_any_spelling_and_across_pieces() {
        let page = br#"<script src=/a.js?v=1></script><link href='https://cdn/b.css?x=1&amp;v=2'><img src="/f.png?w=9">
            <use href="../c.svg?v=3#icon"/><script>push("[\"static/(shop)/d.js\"]")</script>"#;
        for (coding, body) in [("", page.to_vec()), (GZIP, gzip(page))] {
            let (mut scanner, memory) = scanner(coding);
            assert!(body.chunks(3).all(|piece| scanner.scan(piece)));

            for url in
                ["/a.js?v=1", "/a.js?", "/b.css?x=1&v=2", "/img/c.svg?v=3", "/_next/static/(shop)/d.js"]
            {
                assert_eq!(Owners::of(&memory, b"", url.as_bytes()), Owners::Only(Side::New), "{url}");
            }
            for url in ["/a.js?v=2", "/a.js", "/old/a.js?v=1", "/d.js", "/f.png?w=9"] {
                assert_eq!(Owners::of(&memory, b"", url.as_bytes()), Owners::Unknown, "{url}");
            }
        }
    }

    #[test]
    fn scans_are_bounded_and_end_at_corrupt_data() {
        let mut body = gzip(&vec![b'a'; PAGE_BYTES_MAX + 1]);
        assert!(!scanner(GZIP).0.scan(&body));
        body[10..].fill(0xff);
        assert!(!scanner(GZIP).0.scan(&body));

        let budget = ScanBudget::default();
        for now in [9, 10, 3] {
            assert_eq!((0..99).filter(|_| budget.take(now)).count() as u64, SCANS_PER_SECOND);
        }
    }
}
