//! What the path of a URL suggests about a resource.

use kenger_judge::Word;

/// Extensions of the files that bundlers write.
const CODE_EXTENSIONS: [&[u8]; 5] = [b"js", b"css", b"mjs", b"wasm", b"map"];
const MEDIA_EXTENSIONS: [&[u8]; 16] = [
    b"png", b"jpg", b"jpeg", b"gif", b"svg", b"webp", b"avif", b"ico", b"woff", b"woff2", b"ttf", b"otf",
    b"eot", b"mp3", b"mp4", b"webm",
];
const ASSET_DIRECTORIES: [&[u8]; 2] = [b"/assets/", b"/static/"];
/// The words by which two builds can differ.
const BUILD_IDS: [Word; 4] = [Word::CamelCase, Word::Version, Word::ShortHash, Word::Hash];

/// Returns the FNV-1a hash, which is the same on all gateways.
pub(super) fn hash(bytes: &[u8]) -> u32 {
    extend_hash(0x811c_9dc5, bytes)
}

pub(super) fn extend_hash(hash: u32, bytes: &[u8]) -> u32 {
    bytes.iter().fold(hash, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

/// The path of a URL, without the query.
#[derive(Debug, Clone, Copy)]
pub(super) struct Path<'a>(&'a [u8]);

impl<'a> Path<'a> {
    pub(super) fn new(target: &'a [u8]) -> Self {
        Self(&target[..memchr::memchr(b'?', target).unwrap_or(target.len())])
    }

    pub(super) fn hash(self) -> u32 {
        hash(self.0)
    }

    /// Identifies a page by the path that the browser knows, which begins with the `prefix` that a route has stripped. Stripping
    /// makes `/app` and `/app/` the same, so a trailing slash is ignored.
    pub(super) fn page_hash(self, prefix: &[u8]) -> u32 {
        extend_hash(hash(prefix), self.0.strip_suffix(b"/").unwrap_or(self.0))
    }

    pub(super) fn is_root(self) -> bool {
        self.0 == b"/"
    }

    pub(super) fn is_page(self) -> bool {
        self.0.ends_with(b"/") || self.0.ends_with(b".html")
    }

    pub(super) fn is_asset(self) -> bool {
        let Some((stem, extension)) = self.file_name() else { return false };
        CODE_EXTENSIONS.contains(&extension)
            || MEDIA_EXTENSIONS.contains(&extension)
            // `messages.3f9a.json`, but not `/orders/17.json`.
            || (extension == b"json" && stem.contains(&b'.'))
            || (!self.is_page() && ASSET_DIRECTORIES.iter().any(|directory| self.0.starts_with(directory)))
    }

    /// Returns whether the path of an asset seems to contain a content hash or a version, so that it may exist in one version only.
    pub(super) fn is_fingerprinted(self) -> bool {
        let (stem, extension) = self.file_name().unwrap_or_default();
        (CODE_EXTENSIONS.contains(&extension) && !stem.iter().all(u8::is_ascii_lowercase)) || self.has_id()
    }

    /// Returns whether a word of the path may be a version or a hash, such as `v2` or `BxKeaZqw`.
    pub(super) fn has_id(self) -> bool {
        Word::is_any(&BUILD_IDS, self.without_extension())
    }

    /// Returns whether such a word is so long that it is almost certainly a hash.
    pub(super) fn has_hash(self) -> bool {
        Word::is_any(&[Word::Hash], self.0)
    }

    /// Returns a hash that ignores the segments with an id, if there are any.
    pub(super) fn shape_hash(self) -> Option<u32> {
        let stem = self.without_extension();
        // A name such as `createOrder` is no id: it would make all procedures of an API look alike.
        let has_digit = |segment: &[u8]| segment.iter().any(u8::is_ascii_digit);
        let is_file = stem.len() < self.0.len();
        let is_ignored = |segment| Word::is_any(&BUILD_IDS, segment) && (is_file || has_digit(segment));
        let segments = stem.split_inclusive(|byte| *byte == b'/');
        let shape = segments.map(|segment| if is_ignored(segment) { b"*" } else { segment });
        self.has_id().then(|| shape.fold(hash(&self.0[stem.len()..]), extend_hash))
    }

    pub(super) fn is_script_or_style(self) -> bool {
        matches!(self.file_name(), Some((_, b"js" | b"mjs" | b"css")))
    }

    /// Returns whether the `query` of an asset, with its `?`, seems to be a version. That of an image is often a size.
    pub(super) fn is_versioned_by(self, query: &[u8]) -> bool {
        !query.is_empty() && (self.is_script_or_style() || query.starts_with(b"?v") || !query.contains(&b'='))
    }

    pub(super) fn len(self) -> usize {
        self.0.len()
    }

    fn without_extension(self) -> &'a [u8] {
        let extension = self.file_name().map_or(0, |(_, extension)| extension.len());
        &self.0[..self.0.len() - extension]
    }

    /// Returns the stem and the extension of the last segment.
    fn file_name(self) -> Option<(&'a [u8], &'a [u8])> {
        let name = self.0.rsplit(|byte| *byte == b'/').next()?;
        let dot = memchr::memrchr(b'.', name)?;
        Some((&name[..dot], &name[dot + 1..]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_that_bundlers_write_are_fingerprinted() {
        for target in [
            "/main.v2.js",
            "/assets/index-BxKeaZq_.css?used",
            "/_next/static/k3Yd/_buildManifest.js",
            "/v2/app.js",
            "/logo.5d5d9eef.svg",
            "/inter-CHdoXyQp.woff2",
            "/messages.3f9a.json",
            "/static/model-3f9a.glb",
        ] {
            let path = Path::new(target.as_bytes());
            assert!(path.is_asset() && path.is_fingerprinted(), "{target}");
        }
        for target in ["/app.js?v=2a", "/company-logo.png", "/photos/17.jpg", "/inter.woff2"] {
            let path = Path::new(target.as_bytes());
            assert!(path.is_asset() && !path.is_fingerprinted(), "{target}");
        }
        for target in
            ["", "*", "/", "/.", "/v2/orders/17.json", "/a.js/edit", "/?a.js", "/static/a.html", "/assets/17"]
        {
            assert!(!Path::new(target.as_bytes()).is_asset(), "{target}");
        }
    }
}
