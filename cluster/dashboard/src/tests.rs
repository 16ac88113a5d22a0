//! Reads string literals from this crate's source files, for tests of wording.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the literals of a file, or of the files in a folder, in the items and statements whose first line contains `start`.
pub(crate) fn read_literals(path: &str, start: &str) -> Vec<String> {
    let files = files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(path));
    let read = |file: &PathBuf| fs::read_to_string(file).unwrap_or_else(|error| panic!("{path}: {error}"));

    let found: Vec<_> = files.iter().flat_map(|file| find_literals(&read(file), start)).collect();
    assert!(!found.is_empty(), "{path} has no strings at {start:?}");
    found
}

fn find_literals(source: &str, start: &str) -> Vec<String> {
    items(source, start).iter().flat_map(|item| literals(item)).collect()
}

fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file()).collect()
}

/// Returns the items and statements outside of tests whose first line contains `start`. Relies on rustfmt's indentation.
fn items(source: &str, start: &str) -> Vec<String> {
    let code = source.lines().take_while(|line| *line != "#[cfg(test)]");
    let lines: Vec<_> = code.filter(|line| !line.is_empty() && !line.trim().starts_with("//")).collect();
    let indentation = |line: &str| line.len() - line.trim_start().len();

    let item = |(index, first): (usize, &&str)| {
        let is_inside =
            |line: &&&str| indentation(line) > indentation(first) || line.trim_start().starts_with(')');
        let rest = lines[index + 1..].iter().take_while(is_inside);
        std::iter::once(first).chain(rest).copied().collect::<Vec<_>>().join("\n")
    };
    lines.iter().enumerate().filter(|(_, line)| line.contains(start)).map(item).collect()
}

/// Returns the string literals, with continued lines joined.
fn literals(code: &str) -> Vec<String> {
    let code = code.replace("\\\"", "'");
    let join = |literal: &str| {
        let mut lines = literal.split("\\\n");
        let first = lines.next().unwrap_or_default();
        std::iter::once(first).chain(lines.map(str::trim_start)).collect()
    };
    code.split('"').skip(1).step_by(2).map(join).collect()
}
