//! Reads a file argument, where `-` means standard input.

use std::fs::File;
use std::io::stdin;
use std::path::Path;

use kenger_types::{Invalid, parse};

/// Errors begin with the file's [`name`].
pub(crate) fn read(file: &Path) -> Result<String, Invalid> {
    read_up_to(file, parse::FILE_MAX_BYTES)
}

pub(crate) fn read_up_to(file: &Path, max_bytes: u64) -> Result<String, Invalid> {
    let text = parse::decode(&read_bytes(file, max_bytes)?).map(String::from);
    text.map_err(|error| Invalid(format!("{}: {error}", name(file))))
}

pub(crate) fn read_bytes(file: &Path, max_bytes: u64) -> Result<Vec<u8>, Invalid> {
    let bytes = if file == "-" {
        parse::read_bytes_up_to(stdin(), max_bytes)
    } else {
        File::open(file).and_then(|file| parse::read_bytes_up_to(file, max_bytes))
    };
    bytes.map_err(|error| Invalid(format!("{}: {error}", name(file))))
}

/// As [`read`], for certificates and keys.
pub(crate) fn read_pem(file: &Path) -> Result<String, Invalid> {
    if file == "-" { read(file) } else { parse::read_pem(file) }
}

/// Returns the name of the file for messages.
pub(crate) fn name(file: &Path) -> String {
    if file == "-" { "standard input".to_owned() } else { file.display().to_string() }
}
