//! Removes paths from a tar archive (POSIX ustar and pax, as `docker export` writes it), and copies all other bytes unchanged.
//!
//! The crate `tar` splits pax records at line breaks, and so rejects binary attributes such as some file capabilities.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::Result;
use crate::machine::layout::failed;

const BLOCK_BYTES: usize = 512;
const NAME: Range<usize> = 0..100;
const SIZE: Range<usize> = 124..136;
const KIND: usize = 156;
const PREFIX: Range<usize> = 345..500;
/// The kind of an entry that has attributes of the next one, such as a long path.
const EXTENDED_HEADER: u8 = b'x';
/// Go's limit for writing one.
const EXTENDED_HEADER_MAX_BYTES: u64 = 1 << 20;

/// Filters standard input. `list` is a file with one absolute path in each line.
pub fn filter_archive(list: &Path) -> Result<()> {
    let list = std::fs::read_to_string(list).map_err(failed(list))?;
    let omitted = list.lines().map(PathBuf::from).collect();
    // The buffer of standard output would otherwise search each block for line breaks.
    let mut output = BufWriter::with_capacity(1 << 20, io::stdout().lock());
    filter(&mut io::stdin().lock(), &mut output, &omitted)?;
    Ok(output.flush()?)
}

/// A directory is omitted with all that it contains.
fn filter(input: &mut impl Read, output: &mut impl Write, omitted: &BTreeSet<PathBuf>) -> io::Result<()> {
    // The extended header of the next entry, as it was read.
    let mut extended = Vec::new();
    loop {
        let mut header = [0; BLOCK_BYTES];
        input.read_exact(&mut header)?;
        if header == [0; BLOCK_BYTES] {
            output.write_all(&header)?;
            return io::copy(input, output).map(drop);
        }

        let records = extended.get(BLOCK_BYTES..).unwrap_or_default();
        let size = match attribute(records, "size") {
            Some(size) => size.parse(),
            None => u64::from_str_radix(text(&header[SIZE]).trim(), 8),
        };
        let size = size.map_err(io::Error::other)?.next_multiple_of(BLOCK_BYTES as u64);
        if header[KIND] == EXTENDED_HEADER && size <= EXTENDED_HEADER_MAX_BYTES {
            extended = header.to_vec();
            copy_exactly(input, &mut extended, size)?;
            continue;
        }

        let path = match attribute(records, "path") {
            Some(path) => Path::new("/").join(path),
            None => Path::new("/").join(text(&header[PREFIX])).join(text(&header[NAME])),
        };
        if path.ancestors().any(|path| omitted.contains(path)) {
            copy_exactly(input, &mut io::sink(), size)?;
        } else {
            output.write_all(&extended)?;
            output.write_all(&header)?;
            copy_exactly(input, output, size)?;
        }
        extended.clear();
    }
}

fn copy_exactly(input: &mut impl Read, output: &mut impl Write, bytes: u64) -> io::Result<()> {
    match io::copy(&mut input.take(bytes), output)? == bytes {
        true => Ok(()),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

fn text(field: &[u8]) -> String {
    String::from_utf8_lossy(field.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned()
}

/// Each record is `LENGTH KEY=VALUE\n`, where the length is that of the whole record.
fn attribute(mut records: &[u8], key: &str) -> Option<String> {
    loop {
        let digits = records.iter().position(|byte| *byte == b' ')?;
        let (record, rest) = records.split_at_checked(text(&records[..digits]).parse().ok()?)?;
        let pair = record.get(digits + 1..)?.strip_suffix(b"\n")?;
        if let Some(value) = pair.strip_prefix(key.as_bytes()).and_then(|pair| pair.strip_prefix(b"=")) {
            return Some(text(value));
        }
        records = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: u8, prefix: &str, name: &str, content: &str) -> Vec<u8> {
        let mut entry = vec![0; BLOCK_BYTES];
        let size = format!("{:011o}", content.len());
        for (field, value) in [(NAME, name), (SIZE, &size), (PREFIX, prefix)] {
            entry[field][..value.len()].copy_from_slice(value.as_bytes());
        }
        entry[KIND] = kind;
        entry.extend(content.as_bytes());
        entry.resize(entry.len().next_multiple_of(BLOCK_BYTES), 0);
        entry
    }

    #[test]
    fn only_the_listed_paths_and_their_contents_are_omitted() {
        let file = |prefix, name| entry(b'0', prefix, name, &"\0".repeat(600));
        let extended = |records| [entry(EXTENDED_HEADER, "", "pax", records), file("", "short")].concat();
        let entries = [
            (entry(b'5', "", "app/", ""), true),
            (file("", "app/server.pid"), false),
            (file("", "app/server.pid.sample"), true),
            (file("app", "server.pid"), false),
            (entry(b'5', "", "cache/", ""), false),
            (extended("6 a=b\n19 path=cache/long\n"), false),
            (extended("17 path=app/long\n"), true),
            (vec![0; 2 * BLOCK_BYTES], true),
        ];
        let all = Vec::from_iter(entries.iter().flat_map(|(bytes, _)| bytes.clone()));
        let kept = Vec::from_iter(
            entries.iter().filter(|(_, is_kept)| *is_kept).flat_map(|(bytes, _)| bytes.clone()),
        );
        let omitted = ["/app/server.pid", "/cache"].map(PathBuf::from).into();

        let mut output = Vec::new();
        filter(&mut all.as_slice(), &mut output, &omitted).unwrap();
        assert!(output == kept);
        // A failed export must not pass for a small image.
        assert!(filter(&mut &all[..4 * BLOCK_BYTES], &mut output, &omitted).is_err());
    }
}
