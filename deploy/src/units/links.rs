//! Symbolic links that lead to a version's directory, such as Capistrano's `current`.
//!
//! The next release switches such a link. So a version records its settings as they were typed, and its units get them *pinned*:
//! with the link's path replaced by the version's directory.

use std::path::{Path, PathBuf};

use nix::libc::PATH_MAX;
use serde::{Deserialize, Serialize};

/// Besides white space, these separate a path from the rest of a command, a list or a URL.
const DELIMITERS: &str = "\"'`=:,;&|<>()[]{}?#";
/// A path follows these, instead of a host.
const FILE_SCHEMES: [&str; 4] = ["file", "unix", "sqlite", "sqlite3"];

/// Stored as JSON.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Link {
    pub(super) path: String,
    /// The version's directory, or a parent of it, as with `--dir current/backend`.
    pub(super) target: PathBuf,
}

/// What interprets a string, and thus which characters may be put into it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Syntax {
    Argument,
    Variable,
    Shell,
}

pub(super) struct Pinned {
    pub(super) text: String,
    /// False if the text may still lead through the link.
    pub(super) is_complete: bool,
}

impl Link {
    /// Returns the last link by which an absolute path enters the directory, or a release of which that is a part.
    pub(super) fn in_path(path: &Path, directory: &Path) -> Option<Self> {
        let alias = path
            .ancestors()
            .find(|alias| alias.canonicalize().is_ok_and(|real| directory.starts_with(real)))?;
        // A trailing slash would hide a link.
        let link = alias.components().as_path().ancestors().find(|path| path.is_symlink())?;
        let target = link.canonicalize().ok()?;

        // A link such as /srv to another disk is the same for all versions.
        let parent = link.parent()?.canonicalize().ok()?;
        let selects_release =
            parent.parent().is_some() && target.starts_with(parent) && directory.starts_with(&target);
        (target == directory || selects_release).then_some(Self { path: link.to_str()?.to_owned(), target })
    }

    /// Returns the links by which the absolute paths in a string reach the directory.
    pub(super) fn in_text(text: &str, directory: &Path) -> Vec<Self> {
        let paths =
            words(text).filter_map(|word| word.split_once('/')).filter(|(before, _)| begins_path(before));
        paths
            .filter_map(|(_, path)| {
                Self::in_path(&Path::new("/").join(path.trim_start_matches('/')), directory)
            })
            .collect()
    }

    /// Returns this link for a directory beside its version's. It may be switched only after the deployment.
    pub(super) fn moved(&self, from: &Path, to: &Path) -> Option<Self> {
        let depth = from.strip_prefix(&self.target).ok()?.components().count();
        let target = to.ancestors().nth(depth).filter(|target| target.parent() == self.target.parent())?;
        let is_replaced =
            Path::new(&self.path).symlink_metadata().is_ok_and(|metadata| !metadata.is_symlink());
        (!is_replaced).then(|| Self { path: self.path.clone(), target: target.to_owned() })
    }

    pub(super) fn pin(&self, text: &str, syntax: Syntax) -> Pinned {
        let mut pinned = Pinned { text: String::new(), is_complete: !self.is_named_indirectly(text) };
        let mut copied = 0;
        for (start, found) in text.match_indices(&self.path) {
            let before = &text[..start];
            let after = &text[start + found.len()..];
            if !begins_path(before) || !ends_name(after) {
                continue;
            }

            if self.can_replace(before, after, syntax) {
                pinned.text.extend([&text[copied..start], &self.target.to_string_lossy()]);
                copied = start + found.len();
            } else {
                pinned.is_complete = false;
            }
        }
        pinned.text.push_str(&text[copied..]);
        pinned
    }

    fn can_replace(&self, before: &str, after: &str, syntax: Syntax) -> bool {
        // `cd` and Node resolve `..` without following the link.
        let leaves_link = after.strip_prefix("/..").is_some_and(ends_name);
        let is_pattern = after.starts_with(['*', '$', '{', '[']);
        let is_remote = before
            .strip_suffix(':')
            .map(last_word)
            .is_some_and(|host| host.contains('@') && !host.contains('/'));

        let target = self.target.to_string_lossy();
        let splits_list = syntax == Syntax::Variable && target.contains(':');
        let needs_quotes = !target.chars().all(|char| char.is_alphanumeric() || "/._-+@:".contains(char));
        let is_option =
            syntax == Syntax::Argument && before.starts_with('-') && !before.contains(char::is_whitespace);
        let is_only_path =
            syntax != Syntax::Shell && (before.is_empty() || is_option) && !after.contains(is_delimiter);

        !(leaves_link || is_pattern || is_remote || splits_list) && (is_only_path || !needs_quotes)
    }

    /// Recognizes `../current`, `$BASE/current` and `"/srv/shop"/current`.
    fn is_named_indirectly(&self, text: &str) -> bool {
        let name = &self.path[self.path.rfind('/').unwrap_or_default()..];
        text.match_indices(name).any(|(start, _)| {
            let (path, after) = text.split_at(start + name.len());
            let parent = text[..start].rsplit([' ', '=', ':']).next().unwrap_or_default();
            let is_computed =
                parent.starts_with("..") || parent.contains('$') || parent.ends_with(['"', '\'']);
            is_computed && !ends_in_url(&text[..start]) && ends_name(after) && !path.ends_with(&self.path)
        })
    }

    /// If a path leads through this link and then through one of the release to a directory outside, as Capistrano's `storage` does,
    /// returns it with the target of the second link. That outlasts the release.
    pub(super) fn shared_directory(&self, text: &str) -> Option<String> {
        let rest = text.strip_prefix(&self.path)?.strip_prefix('/')?.trim_start_matches('/');
        let is_list = rest.contains(':') || rest.contains(&self.path);
        if is_list || rest.split('/').any(|name| name == "..") {
            return None;
        }

        let ends = rest.match_indices('/').map(|(end, _)| end).chain([rest.len()]);
        ends.map(|end| rest.split_at(end)).find_map(|(link, below)| {
            // A link to a file may have to keep its place, as a virtual environment's Python does.
            let link = Some(self.target.join(link)).filter(|link| link.is_dir())?;
            Some(format!("{}{below}", self.outside_target(&link)?.to_str()?))
        })
    }

    /// Returns the target of a link in the release, if that lies outside. Other links in it stay, because the data may move.
    fn outside_target(&self, link: &Path) -> Option<PathBuf> {
        let mut target = link.parent()?.canonicalize().ok()?;
        for part in &link.read_link().ok()? {
            if part == ".." {
                target = target.canonicalize().ok()?;
                target.pop();
            } else if part != "." {
                target.push(part);
            }
        }

        let is_inside = |path: &Path| path.starts_with(&self.target) || path.starts_with(&self.path);
        let real = target.canonicalize().unwrap_or_else(|_| target.clone());
        let target = if is_inside(&target) { real.clone() } else { target };
        (!is_inside(&real)).then_some(target)
    }
}

pub(super) fn pin(links: &[Link], text: &str, syntax: Syntax) -> String {
    links.iter().fold(text.to_owned(), |text, link| link.pin(&text, syntax).text)
}

pub(super) fn pin_path(links: &[Link], path: &Path) -> PathBuf {
    let pinned = links.iter().find_map(|link| Some(link.target.join(path.strip_prefix(&link.path).ok()?)));
    pinned.unwrap_or_else(|| path.to_owned())
}

/// Returns the parts of a command or a value that may be paths.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(is_delimiter).filter(|word| (1..PATH_MAX as usize).contains(&word.len()))
}

fn is_delimiter(char: char) -> bool {
    char.is_whitespace() || DELIMITERS.contains(char)
}

fn last_word(text: &str) -> &str {
    text.rsplit(is_delimiter).next().unwrap_or_default()
}

/// Returns true if a slash after this text is the root directory, as in `-I/srv` and `file:///srv`, but not in `http://srv`.
fn begins_path(before: &str) -> bool {
    let word = last_word(before).trim_end_matches('/');
    let is_option = word.starts_with('-') && word.len() <= "-I".len();
    let continues = before.ends_with(":/") || before.ends_with(['}', ')']);
    (word.is_empty() || word == "@" || is_option) && !continues
}

/// Returns true if the last word is a URL with a host, unlike `unix://$BASE`.
fn ends_in_url(text: &str) -> bool {
    let word =
        text.rsplit(|char: char| char.is_whitespace() || ",;|".contains(char)).next().unwrap_or_default();
    word.rsplit_once("://").is_some_and(|(scheme, rest)| {
        !rest.starts_with('/') && !FILE_SCHEMES.iter().any(|known| scheme.ends_with(known))
    })
}

fn ends_name(after: &str) -> bool {
    after.chars().next().is_none_or(|char| is_delimiter(char) || "/*$\\".contains(char))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::units::tests::TestTree;

    const LINK: &str = "/srv/shop/current";

    /// `%` stands for the link. Returns whether it was replaced, and whether there is a warning.
    fn outcome(text: &str, target: &str, syntax: Syntax) -> (bool, bool) {
        let typed = text.replace('%', LINK);
        let pinned = Link { path: LINK.to_owned(), target: target.into() }.pin(&typed, syntax);
        assert!([&typed, &text.replace('%', target)].contains(&&pinned.text), "{}", pinned.text);
        (pinned.text != typed, !pinned.is_complete)
    }

    #[test]
    fn only_the_path_of_the_link_is_replaced() {
        let outcome = |text| outcome(text, "/srv/shop/v1", Syntax::Shell);
        for text in [
            "%",
            "--chdir=%/",
            "-I%/lib",
            "%/a:%/b",
            "cd '%'&& x",
            "sqlite:///%/db",
            "@%/args",
            "${A:-%}",
            "[\"%\"]",
        ] {
            assert_eq!(outcome(text), (true, false), "{text}");
        }
        for text in [
            "%-data",
            "%.env",
            "%2",
            "%é",
            "/mnt%",
            ".%",
            "https://host%",
            "http:/%",
            "${ROOT}%",
            "/opt/current",
            "curl https://example.com/$V/current",
            "https://$HOST:8443/current/",
            "curl \"http://api/$V\"/current",
            "s3://builds?path=${V}/current",
        ] {
            assert_eq!(outcome(text), (false, false), "{text}");
        }
        for text in [
            "%/../shared",
            "%*",
            "%$N",
            "rsync me@host:%",
            "../current/app",
            "cd \"$BASE\"/current",
            "unix://$BASE/current/puma.sock",
            "sqlite:///$BASE/current/db",
            "curl https://example.com; cd /srv/$APP/current",
        ] {
            assert_eq!(outcome(text), (false, true), "{text}");
        }
    }

    #[test]
    fn a_directory_that_needs_quotes_replaces_only_a_whole_path() {
        for (text, target, syntax, is_replaced) in [
            ("--config=%/a", "/srv/v 1", Syntax::Argument, true),
            ("%/a", "/srv/v 1", Syntax::Variable, true),
            ("--chdir=%", "/srv/v 1", Syntax::Variable, false),
            ("%/a", "/srv/$(v1)", Syntax::Shell, false),
            ("%/a", "/srv/12:00", Syntax::Shell, true),
            ("%/a", "/srv/12:00", Syntax::Variable, false),
        ] {
            assert_eq!(outcome(text, target, syntax), (is_replaced, !is_replaced), "{text} {target}");
        }
    }

    #[test]
    fn only_a_link_that_selects_the_version_is_found() {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().canonicalize().unwrap();
        for directory in ["shop/v1/api", "shop/shared", "srv"] {
            fs::create_dir_all(root.join(directory)).unwrap();
        }
        for (link, target) in [("shop/current", "v1"), ("shop/data", "shared"), ("srv/shop", "../shop")] {
            symlink(target, root.join(link)).unwrap();
        }
        let link =
            |path: &str| Link { path: root.join(path).display().to_string(), target: root.join("shop/v1") };

        for (path, directory, expected) in [
            ("shop/current/", "shop/v1", Some("shop/current")),
            ("shop/current/missing/file", "shop/v1", Some("shop/current")),
            ("shop/current/api/app.py", "shop/v1/api", Some("shop/current")),
            ("srv/shop/current", "shop/v1", Some("srv/shop/current")),
            ("shop/current/lib", "shop/v1/api", Some("shop/current")),
            ("srv/shop/v1", "shop/v1", None),
            ("shop/data", "shop/v1", None),
            ("shop/v1", "shop/v1", None),
        ] {
            let found = Link::in_text(&format!("--in={}", root.join(path).display()), &root.join(directory));
            assert_eq!(found, Vec::from_iter(expected.map(link)), "{path}");
        }

        let current = link("shop/current");
        assert_eq!(
            current.moved(&root.join("shop/v1/api"), &root.join("shop/v2/api")).unwrap().target,
            root.join("shop/v2")
        );
        assert_eq!(current.moved(&root.join("shop/v1"), &root.join("elsewhere")), None);
    }

    #[test]
    fn only_a_directory_outside_the_release_is_shared() {
        let tree = TestTree::new(&[
            "disk/storage/photos/",
            "disk/storage/key",
            "shared -> disk",
            "current -> releases/1",
            "releases/1/dist/",
            "releases/1/static -> dist",
            "releases/1/assets -> @/current/dist",
            "releases/1/storage -> @/shared/storage",
            "releases/1/public/uploads -> ../../../shared/storage/",
            "releases/1/public/storage -> ../storage/photos",
            "releases/1/key -> @/shared/storage/key",
        ]);
        let link = Link { path: tree.expand("@/current"), target: tree.path("releases/1") };

        for (text, expected) in [
            ("@/current/storage", Some("@/shared/storage")),
            ("@/current/storage/", Some("@/shared/storage/")),
            ("@/current/storage/photos", Some("@/shared/storage/photos")),
            ("@/current/storage/not/yet", Some("@/shared/storage/not/yet")),
            ("@/current/public/uploads", Some("@/shared/storage")),
            ("@/current/public/storage", Some("@/disk/storage/photos")),
            ("@/current", None),
            ("@/current/", None),
            ("@/current/dist", None),
            ("@/current/static", None),
            ("@/current/assets", None),
            ("@/current/key", None),
            ("@/current/storage/key", Some("@/shared/storage/key")),
            ("@/current//storage", Some("@/shared/storage")),
            ("@/current/storage/my files", Some("@/shared/storage/my files")),
            ("@/current/storage/photos,@/current/dist", None),
            ("@/current/storage/../dist", None),
            ("@/current/storage/photos:@/current/dist", None),
            ("--root=@/current/storage", None),
        ] {
            let shared = link.shared_directory(&tree.expand(text)).map(|path| tree.shorten(path));
            assert_eq!(shared.as_deref(), expected, "{text}");
        }
    }
}
