//! Finds the *guards* of a path: the routes with a restriction or a rate limit that some server or framework may read it as.
//!
//! Besides the normalizations of [`path`](super::path), these readings count:
//!
//! | a request for | is read as | by |
//! |---|---|---|
//! | `/Admin`, `/admin/` | `/admin` | Express, ASP.NET |
//! | `/admin%0A`, `/admin%20` | `/admin` | Python's regular expressions; routers that trim segments |
//! | `/ad%FFmin` | `/admin` | Bottle, which drops what is not UTF-8 |
//! | `//x/admin` | `/admin` | `new URL(target, base)`, which takes `x` for a host |
//! | `/%2561dmin`, `/admin%3F` | `/admin` | whatever parses a path that was already decoded |
//! | `/admin.json` | `/admin` | Rails, and Spring before 5.3 |
//! | `/index.php/admin` | `/admin` | Laravel, Symfony |
//! | `/a`, `/` | `/a.html`, `/index.html` | file servers |
//!
//! Such paths are ordinary for other servers, so they are not rejected. They only have to pass their guards.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ptr;

use super::key::RouteKey;
use super::path::{PieceKind, Reading, pieces, scan};
use super::table::{AMBIGUOUS, MatchError, POSITIONS_MAX};

/// A request may omit these.
const PAGE_EXTENSIONS: [&str; 2] = [".html", ".php"];
/// The page that stands for its directory.
const INDEX: &str = "index";
/// Styles, scripts, images and fonts.
const ASSET_EXTENSIONS: [&str; 18] = [
    "css", "js", "mjs", "map", "wasm", "png", "jpg", "jpeg", "gif", "svg", "webp", "avif", "ico", "woff",
    "woff2", "ttf", "otf", "eot",
];

/// The guards at and below one path, as indexes into the table.
#[derive(Debug, Clone, Default)]
pub(super) struct GuardTree {
    prefix: Vec<usize>,
    exact: Vec<usize>,
    /// By the [folded](fold) segment.
    children: BTreeMap<Box<str>, GuardTree>,
}

impl GuardTree {
    pub(super) fn insert(&mut self, key: &RouteKey, route: usize) {
        let names: Vec<_> = key.path.names().map(|name| fold(name.as_bytes())).collect();
        let tree = self.descend(&names);
        if key.exact {
            tree.exact.push(route);
        } else {
            tree.prefix.push(route);
        }

        if let Some((file, directory)) = names.split_last()
            && let Some(page) = page_name(file)
        {
            let directory = self.descend(directory);
            directory.descend(&[page.into()]).exact.push(route);
            if page == INDEX {
                directory.exact.push(route);
            }
        }
    }

    fn descend(&mut self, names: &[Cow<'_, str>]) -> &mut Self {
        names.iter().fold(self, |tree, name| tree.children.entry(name.as_ref().into()).or_default())
    }

    /// Calls `visit` at least once for each guard of the target, whose first `matched_depth` segments are the path of its
    /// route. That route overrides the guards above it, unless a `..` leads out of it.
    pub(super) fn find(
        &self,
        target: &[u8],
        matched_depth: isize,
        mut visit: impl FnMut(usize),
    ) -> Result<(), MatchError> {
        let (path, is_plain) = scan(target);
        self.follow(path, matched_depth, &mut visit)?;
        if is_plain && path.is_ascii() {
            return Ok(());
        }

        // A second parser decodes again, and may end the path at a decoded `?` or `#`.
        let decoded = decode_leniently(path);
        self.follow(&decoded, matched_depth, &mut visit)?;
        self.follow(scan(&decoded).0, matched_depth, &mut visit)
    }

    /// Follows every piece from every position in the tree that is deep enough for it.
    fn follow(
        &self,
        path: &[u8],
        matched_depth: isize,
        visit: &mut impl FnMut(usize),
    ) -> Result<(), MatchError> {
        let mut end_depth = 0;
        let mut leaves_route = false;
        for piece in pieces(path) {
            end_depth = piece.depth_after;
            leaves_route |= piece.kind == PieceKind::Parent && piece.depth_after < matched_depth;
        }

        let mut positions = [(self, 0); POSITIONS_MAX];
        let mut count = 1;
        // The number of segments so far that a server may skip.
        let mut skipped = 0;
        for (piece, number) in pieces(path).zip(0..) {
            if piece.kind != PieceKind::Name {
                let may_precede_host = piece.kind == PieceKind::Empty && number == matched_depth;
                skipped += isize::from(may_precede_host && piece.depth_after < end_depth);
                continue;
            }

            let is_in_reach = |depth: isize| depth + skipped >= piece.depth_before;
            if !positions[..count].iter().any(|(_, depth)| is_in_reach(*depth)) {
                continue;
            }

            let name = fold(piece.name);
            let may_be_last = piece.depth_after >= end_depth;
            let stem = name.rsplit_once('.').map(|(stem, _)| stem).filter(|_| may_be_last);
            let reached = count;
            for index in 0..reached {
                let (tree, depth) = positions[index];
                let names = stem.into_iter().chain([&*name]).filter(|_| is_in_reach(depth));
                for child in names.filter_map(|name| tree.children.get(name)) {
                    if !positions[..count].iter().any(|(known, _)| ptr::eq(*known, child)) {
                        *positions.get_mut(count).ok_or(MatchError::UnsafePath(AMBIGUOUS))? =
                            (child, depth + 1);
                        count += 1;
                    }
                }
            }

            let is_index = page_name(&name) == Some(INDEX) || (may_be_last && name == INDEX);
            skipped += isize::from(is_index || name.is_empty());
        }

        for &(tree, depth) in &positions[..count] {
            if depth > matched_depth || leaves_route {
                tree.prefix.iter().copied().for_each(&mut *visit);
            }
            if depth + skipped >= end_depth && (depth >= matched_depth || leaves_route) {
                tree.exact.iter().copied().for_each(&mut *visit);
            }
        }
        Ok(())
    }
}

/// Returns whether a target begins with the path of its route or guard, segment by segment, and no `..` can lead elsewhere.
/// `/Admin/a` and `/admin.css` spell `/admin`. `//x/admin` does not, because most servers read it as a page below `/x`.
pub(super) fn spells(target: &[u8], key: &RouteKey) -> bool {
    let path = scan(target).0;
    let decoded = decode_leniently(path);
    let readings = [path, &decoded[..], scan(&decoded).0];
    if readings.into_iter().flat_map(pieces).any(|piece| piece.kind == PieceKind::Parent) {
        return false;
    }

    // An empty segment counts: in `//admin/a`, some servers take `admin` for a host.
    let mut sent = pieces(path.strip_suffix(b"/").unwrap_or(path)).map(|piece| fold(piece.name)).peekable();
    key.path.names().map(|name| fold(name.as_bytes())).all(|name| match sent.next() {
        Some(segment) if sent.peek().is_some() => segment == name,
        Some(last) => {
            is_name_of(&last, &name) || last.rsplit_once('.').is_some_and(|(stem, _)| is_name_of(stem, &name))
        }
        None => page_name(&name) == Some(INDEX),
    })
}

/// Returns whether a target has its guard only because it is an asset of the same name, as `/login.css` is for `/login`.
pub(super) fn is_asset_named_after(target: &[u8], key: &RouteKey) -> bool {
    let Some(name) = key.path.names().last().map(|name| fold(name.as_bytes())) else { return false };
    let path = String::from_utf8_lossy(scan(target).0);
    let Some((directory, file)) = path.rsplit_once('/') else { return false };

    // `/Login/login.css` is below the guard.
    let is_outside = directory.is_ascii()
        && scan(directory.as_bytes()).1
        && directory.split('/').all(|segment| fold(segment.as_bytes()) != name);
    is_outside
        && fold(file.as_bytes())
            .rsplit_once('.')
            .is_some_and(|(stem, extension)| is_name_of(stem, &name) && ASSET_EXTENSIONS.contains(&extension))
}

/// Decodes a path, and drops what some servers ignore: invalid UTF-8, control characters and final blanks.
fn decode_leniently(path: &[u8]) -> Vec<u8> {
    let bytes = Vec::from_iter(Reading::Decoded.decode(path));
    let valid = bytes.utf8_chunks().flat_map(|chunk| chunk.valid().chars());
    let decoded: String = valid.filter(|c| !c.is_control()).collect();
    decoded.trim_end_matches(is_blank).into()
}

fn is_name_of(name: &str, file: &str) -> bool {
    name == file || page_name(file) == Some(name)
}

fn page_name(file: &str) -> Option<&str> {
    PAGE_EXTENSIONS.iter().find_map(|extension| file.strip_suffix(extension))
}

/// Returns the one spelling of all segments that some server takes for equal: decoded, trimmed, and in lower case.
fn fold(segment: &[u8]) -> Cow<'_, str> {
    let is_folded = |byte: &u8| byte.is_ascii_graphic() && !byte.is_ascii_uppercase() && *byte != b'%';
    if segment.iter().all(is_folded) && !segment.ends_with(b".") {
        return String::from_utf8_lossy(segment);
    }

    // By way of upper case, as Java compares: `ſ` equals `s`, and `İ` equals `i`.
    let folded: String = characters(&Vec::from_iter(Reading::Decoded.decode(segment)))
        .flat_map(char::to_uppercase)
        .filter_map(|upper| upper.to_lowercase().next())
        .collect();
    // Windows ignores the final dots of a file name.
    folded.trim_start_matches(is_blank).trim_end_matches(|c| is_blank(c) || c == '.').to_owned().into()
}

/// Reads UTF-8, and other bytes as Latin-1. Omits control characters, as parsers of URLs do with some.
fn characters(bytes: &[u8]) -> impl Iterator<Item = char> {
    bytes
        .utf8_chunks()
        .flat_map(|chunk| chunk.valid().chars().chain(chunk.invalid().iter().copied().map(char::from)))
        .filter(|c| !c.is_control())
}

/// JavaScript also trims the byte order mark.
fn is_blank(c: char) -> bool {
    c.is_whitespace() || c == '\u{feff}'
}
