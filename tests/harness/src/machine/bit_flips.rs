//! Flips bits in a member's store, as a failing disk does.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The directories with replicated data. `identity.json` beside them is left intact: a member with another
/// identity is a different fault.
const STORE_DIRECTORIES: [&str; 3] = ["sled", "redb", "snapshots"];
/// Tries to find a byte that is not zero. Most zeros of a store are unused space, where a flip has no effect.
const TRIES_MAX: u32 = 2_000;

/// One flipped bit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BitFlip {
    pub file: PathBuf,
    /// The byte's position in the file.
    pub offset: u64,
    pub before: u8,
    /// The byte as it was read back from the file.
    pub after: u8,
}

/// Flips `count` random bits of the store in `data_dir`. The member must not run.
///
/// # Errors
/// The store is empty, or cannot be written.
pub fn flip_bits(data_dir: &Path, rng: &mut fastrand::Rng, count: u32) -> Result<Vec<BitFlip>, String> {
    let mut files = Vec::new();
    for directory in STORE_DIRECTORIES {
        collect_files(&data_dir.join(directory), &mut files);
    }
    files.sort();
    if files.is_empty() {
        return Err(format!("there is no store in {}", data_dir.display()));
    }
    let flips = (0..count).map(|_| {
        let file = &files[rng.usize(..files.len())];
        flip(file, rng).map_err(|error| format!("{}: {error}", file.display()))
    });
    flips.collect()
}

fn collect_files(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            collect_files(&entry.path(), files);
        } else if metadata.len() > 0 {
            files.push(entry.path());
        }
    }
}

fn flip(path: &Path, rng: &mut fastrand::Rng) -> std::io::Result<BitFlip> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let length = file.metadata()?.len();
    let read_byte = |file: &File, offset| {
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).map(|()| byte[0])
    };
    let mut offset = rng.u64(..length);
    for _ in 0..TRIES_MAX {
        if read_byte(&file, offset)? != 0 {
            break;
        }
        offset = rng.u64(..length);
    }
    let before = read_byte(&file, offset)?;
    file.write_all_at(&[before ^ (1 << rng.u32(..8))], offset)?;
    file.sync_all()?;
    Ok(BitFlip { file: path.to_path_buf(), offset, before, after: read_byte(&file, offset)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flip_changes_one_bit_of_the_store_and_nothing_else() {
        let directory = tempfile::tempdir().unwrap();
        let store = directory.path().join("sled");
        assert!(flip_bits(directory.path(), &mut fastrand::Rng::with_seed(1), 1).is_err());
        fs::create_dir(&store).unwrap();
        fs::write(store.join("db"), vec![5; 4_096]).unwrap();
        fs::write(directory.path().join("identity.json"), "{}").unwrap();
        let flips = flip_bits(directory.path(), &mut fastrand::Rng::with_seed(1), 1).unwrap();
        let written = fs::read(store.join("db")).unwrap();
        let changed: Vec<_> = (0..).zip(&written).filter(|(_, byte)| **byte != 5).collect();
        let [(offset, byte)] = changed[..] else { panic!("{changed:?}") };
        assert_eq!((flips[0].offset, flips[0].before, flips[0].after), (offset, 5, *byte));
        assert_eq!((byte ^ 5).count_ones(), 1);
        assert_eq!(fs::read_to_string(directory.path().join("identity.json")).unwrap(), "{}");
    }
}
