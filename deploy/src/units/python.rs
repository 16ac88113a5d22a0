//! Reads the scripts of Python environments.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// How much of a script is read.
const HEAD_BYTES: u64 = 8 << 10;

/// Returns the Python that a script names by an absolute path.
pub(super) fn interpreter(script: &Path) -> Option<PathBuf> {
    let text = head(script)?;
    if script.ends_with("bin/activate") {
        let mut values = text.lines().filter_map(|line| first_path(line.split_once("VIRTUAL_ENV=")?.1));
        return values.next().map(|root| root.join("bin/python"));
    }

    let mut lines = text.strip_prefix("#!")?.lines();
    let first = lines.next()?;
    // pip goes through /bin/sh if the path is long or has a space.
    let line = lines.next().and_then(|second| second.strip_prefix("'''exec'")).unwrap_or(first);
    first_path(line).filter(|path| is_python(path)).map(Path::to_owned)
}

fn first_path(text: &str) -> Option<&Path> {
    let word = match text.trim_start().strip_prefix(['"', '\'']) {
        Some(quoted) => quoted.split(['"', '\'']).next(),
        None => text.split_whitespace().next(),
    };
    word.map(Path::new).filter(|path| path.is_absolute())
}

pub(super) fn is_python(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("python"))
}

pub(super) fn is_environment(path: &Path) -> bool {
    path.join("pyvenv.cfg").exists() || path.join("conda-meta").exists()
}

pub(super) fn head(path: &Path) -> Option<String> {
    // Opening a FIFO would block.
    if !path.is_file() {
        return None;
    }

    let mut bytes = Vec::new();
    File::open(path).ok()?.take(HEAD_BYTES).read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
