//! Files that survive a crash: the caches of the registry's state, the certificate keys and the history of requests.
//!
//! The first line has the format and the checksum of the rest, which is JSON. A corrupt file, or one with another
//! format, is not used. Only the owner can read the files: they have private keys, and the headers that routes set, which
//! may be credentials.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use kenger_atomic_file::{AtomicFile, special_kind};
use serde::Serialize;
use serde::de::DeserializeOwned;

const BYTES_MAX: u64 = 512 << 20;

pub(crate) struct Format {
    /// Begins the first line.
    pub(crate) name: &'static str,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum CacheError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is {0}, not a regular file")]
    Special(&'static str),
    #[error("the file is larger than {BYTES_MAX} bytes")]
    TooLarge,
    #[error("the file does not begin with `{0}`: it has another format, or is not a cache")]
    Format(&'static str),
    #[error("the file is corrupt: its checksum is wrong")]
    Checksum,
    #[error("the content is not valid: {0}")]
    Body(#[from] serde_json::Error),
}

/// Warns if the path is no file, such as `/dev/null`. The files beside the cache must not be written there either.
pub(crate) fn is_unfit_for_cache(path: &Path) -> bool {
    let Some(kind) = special_kind(path) else { return false };
    tracing::warn!(
        file = %path.display(),
        "the cache is off, because cache_file is {kind}; name a regular file, or set it to off"
    );
    true
}

impl Format {
    /// Returns `None` if the file does not exist.
    pub(crate) fn load<T: DeserializeOwned>(&self, path: &Path) -> Result<Option<T>, CacheError> {
        // Opening a pipe would wait for a writer.
        if let Some(kind) = special_kind(path) {
            return Err(CacheError::Special(kind));
        }

        let file = match File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let mut bytes = Vec::new();
        file.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > BYTES_MAX {
            return Err(CacheError::TooLarge);
        }

        let (checksum, body) = self.split(&bytes).ok_or(CacheError::Format(self.name))?;
        if crc32c::crc32c(body) != checksum {
            return Err(CacheError::Checksum);
        }
        Ok(Some(serde_json::from_slice(body)?))
    }

    /// Replaces the file. Creates its directory if necessary.
    pub(crate) fn store(&self, path: &Path, content: &impl Serialize) -> Result<(), CacheError> {
        if let Some(directory) = path.parent() {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }

        let body = serde_json::to_vec(content)?;
        let mut file = AtomicFile::create(path)?;
        writeln!(file, "{} {:08x}", self.name, crc32c::crc32c(&body))?;
        file.write_all(&body)?;
        Ok(file.commit()?)
    }

    /// Returns the checksum in the first line, and the rest of the file.
    fn split<'a>(&self, bytes: &'a [u8]) -> Option<(u32, &'a [u8])> {
        let end = memchr::memchr(b'\n', bytes)?;
        let checksum = str::from_utf8(&bytes[..end]).ok()?.strip_prefix(self.name)?.strip_prefix(' ')?;
        Some((u32::from_str_radix(checksum, 16).ok()?, &bytes[end + 1..]))
    }
}
