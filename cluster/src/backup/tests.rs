//! Reading of damaged backups, and interruptions while a backup is put into a data directory.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kenger_state::{Command, Proposal, ResourceWrite, Schema, State};
use kenger_types::inventory::DeployCommands;
use kenger_types::{ClusterId, MemberId};
use tempfile::TempDir;

use super::schedule::Schedule;
use super::seed::Seed;
use super::{Backup, BackupFile, BackupHead, Survivor, restore};
use crate::codec::tests::golden::address;
use crate::config::StoreKind;
use crate::env::{Disk, DiskFile, DiskLock, Env, NativeDisk, WallClock, Workers};

/// The operating system's disk, of a process that is killed after some changes of directories.
#[derive(Debug)]
struct KilledAfter(AtomicUsize);

impl KilledAfter {
    fn step(&self) -> io::Result<()> {
        let left = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
        left.map(drop).map_err(|_| io::Error::other("killed"))
    }
}

impl Disk for KilledAfter {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        NativeDisk.open(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.step().and_then(|()| NativeDisk.create(path))
    }

    fn exists(&self, path: &Path) -> bool {
        NativeDisk.exists(path)
    }

    fn is_directory(&self, path: &Path) -> bool {
        NativeDisk.is_directory(path)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.step().and_then(|()| NativeDisk.create_directory(path))
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.step().and_then(|()| NativeDisk.sync_directory(path))
    }

    fn names(&self, directory: &Path) -> io::Result<Vec<String>> {
        NativeDisk.names(directory)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.step().and_then(|()| NativeDisk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.step().and_then(|()| NativeDisk.remove_file(path))
    }

    fn remove_directory(&self, path: &Path) -> io::Result<()> {
        self.step().and_then(|()| NativeDisk.remove_directory(path))
    }

    fn lock(&self, path: &Path) -> io::Result<Option<DiskLock>> {
        NativeDisk.lock(path)
    }
}

fn state() -> State {
    let mut state = State::default();
    let node = kenger_state::NodeSpec::default();
    let command = Command::Register { key: address(), node, create_namespace: true, if_revision: None };
    state.apply(&Proposal::new(1_700_000_000_123, command));
    state
}

fn backup(env: &Env) -> Backup {
    Backup::new(BackupHead::new(env, ClusterId(5), MemberId(2)), Arc::new(state()))
}

/// Writes a backup to a file, and returns its bytes.
fn written(directory: &TempDir, env: &Env) -> Vec<u8> {
    let mut bytes = Vec::new();
    backup(env).write_to(&mut bytes).unwrap();
    fs::write(directory.path().join("backup"), &bytes).unwrap();
    bytes
}

#[test]
fn a_backup_is_read_as_it_was_written_and_damaged_ones_are_refused() {
    let (directory, env) = (TempDir::new().unwrap(), Env::system());
    let path = directory.path().join("backup");
    let whole = written(&directory, &env);
    assert_eq!(backup(&env).bytes().unwrap(), whole.len() as u64);
    let read = BackupFile::read(&env, &path).unwrap();
    assert_eq!((read.cluster(), read.member(), read.state()), (ClusterId(5), MemberId(2), &state()));

    for index in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[index] ^= 1;
        fs::write(&path, &damaged).unwrap();
        assert!(BackupFile::read(&env, &path).is_err(), "byte {index} is damaged");
        fs::write(&path, &whole[..index]).unwrap();
        assert!(BackupFile::read(&env, &path).is_err(), "only {index} bytes");
    }
    fs::write(&path, [&*whole, b"more"].concat()).unwrap();
    assert!(BackupFile::read(&env, &path).is_err());
}

/// Creates a data directory with some files of a member.
fn used_directory() -> TempDir {
    let directory = TempDir::new().unwrap();
    fs::create_dir(directory.path().join("sled")).unwrap();
    for name in ["store.json", "identity.json", "sled/db"] {
        fs::write(directory.path().join(name), name).unwrap();
    }
    directory
}

/// Checks that `file` of the earlier data is in one of the folders for it.
fn is_kept(directory: &Path, file: &str) -> bool {
    (1..=3).any(|number| directory.join(format!("replaced-{number}")).join(file).exists())
}

#[tokio::test]
async fn an_interrupted_restore_keeps_the_old_data_and_is_completed_by_the_next_one() {
    let env = Env::system();
    let source = TempDir::new().unwrap();
    written(&source, &env);
    let file = || BackupFile::read(&env, &source.path().join("backup")).unwrap();
    for steps in 0.. {
        let directory = used_directory();
        let path = directory.path();
        let killed = env.clone().with_disk(Arc::new(KilledAfter(steps.into())), Workers::Threads);
        let is_done = restore(&killed, file(), path, StoreKind::Redb).await.is_ok();
        // Either nothing has happened, or the member does not start, or the backup is complete.
        match Seed::find(&NativeDisk, path) {
            Ok(None) => assert!(!is_done && path.join("store.json").exists(), "after {steps} steps"),
            Ok(Some(seed)) => assert_eq!(seed, Seed::Restored),
            Err(error) => assert!(!is_done && error.to_string().contains("run it again"), "{error}"),
        }
        restore(&env, file(), path, StoreKind::Redb).await.unwrap();
        let seed = Seed::find(&NativeDisk, path).unwrap().unwrap();
        assert_eq!(seed.read(&NativeDisk, path).unwrap().state(), &state());
        for name in ["store.json", "identity.json", "sled/db"] {
            assert!(is_kept(path, name), "{name} is lost after {steps} steps");
        }
        if is_done {
            assert!(steps > 8, "each step was interrupted");
            return;
        }
    }
}

#[test]
fn an_interrupted_recovery_is_completed_without_the_old_data() {
    let env = Env::system();
    for steps in 0.. {
        let directory = used_directory();
        let path = directory.path();
        let disk = KilledAfter(steps.into());
        let is_done = Seed::Recovered.place(&disk, path, &backup(&env)).is_ok();
        if !is_done && !Survivor::complete_recovery(&env, path).unwrap() {
            let seed = Seed::find(&NativeDisk, path);
            assert!(path.join("store.json").exists() || seed.is_ok_and(|seed| seed.is_some()));
            continue;
        }
        let seed = Seed::find(&NativeDisk, path).unwrap().unwrap();
        assert_eq!(seed.read(&NativeDisk, path).unwrap().state(), &state());
        assert!(["store.json", "identity.json", "sled/db"].iter().all(|name| is_kept(path, name)));
        if is_done {
            return;
        }
    }
}

/// A clock that a test sets.
struct Clock(Arc<std::sync::atomic::AtomicU64>);

impl WallClock for Clock {
    fn unix_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[tokio::test(start_paused = true)]
async fn regular_backups_continue_after_a_restart_and_old_ones_are_removed() {
    let directory = TempDir::new().unwrap();
    let now = Arc::new(std::sync::atomic::AtomicU64::new(1_700_000_000_000));
    let env = Env::system().with_wall_clock(Arc::new(Clock(Arc::clone(&now))));
    let schedule =
        Schedule { directory: directory.path().join("new"), interval: Duration::from_secs(3_600), keep: 3 };
    fs::create_dir(&schedule.directory).unwrap();
    let others = [
        ("another member", "member-1-00000000-2001-01-01T00-00-00.000Z.backup"),
        ("an earlier cluster", "member-2-11111111-2001-01-01T00-00-00.000Z.backup"),
        ("a clock that was wrong", "member-2-00000000-2099-01-01T00-00-00.000Z.backup"),
    ]
    .map(|(_, name)| schedule.directory.join(name));
    others.iter().for_each(|other| fs::write(other, "").unwrap());
    let names = || {
        let entries = fs::read_dir(&schedule.directory).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names: Vec<_> = entries.map(|name| name.into_string().unwrap()).collect();
        names.retain(|name| name.starts_with("member-2-00000000-2023"));
        names.sort();
        names
    };
    for half_hours in 1..=10_usize {
        // Each run begins like a restarted member.
        let run = schedule.run(&env, MemberId(2), || Some(backup(&env)), |_| ());
        let _ = tokio::time::timeout(Duration::from_millis(1), run).await;
        assert_eq!(names().len(), 3.min(half_hours.div_ceil(2)), "after {half_hours}: {:?}", names());
        now.fetch_add(1_800_000, Ordering::Relaxed);
    }
    assert!(others.iter().all(|other| other.exists()));
    let latest = schedule.directory.join(names().last().unwrap());
    assert_eq!(BackupFile::read(&env, &latest).unwrap().written_at_ms(), 1_700_000_000_000 + 8 * 1_800_000);
}

#[tokio::test(start_paused = true)]
async fn a_backup_follows_a_deployment_and_displaces_no_regular_one() {
    let directory = TempDir::new().unwrap();
    let now = Arc::new(std::sync::atomic::AtomicU64::new(1_700_000_000_000));
    let env = Env::system().with_wall_clock(Arc::new(Clock(Arc::clone(&now))));
    let schedule =
        Schedule { directory: directory.path().to_owned(), interval: Duration::from_secs(3_600), keep: 1 };
    let latest = directory.path().join("member-2-00000000-latest.backup");

    let current = std::cell::RefCell::new(backup(&env));
    let mut run = Box::pin(schedule.run(&env, MemberId(2), || Some(current.borrow().clone()), |_| ()));
    let mut count_files = async || {
        tokio::time::timeout(Duration::from_secs(15), &mut run).await.unwrap_err();
        fs::read_dir(&directory).unwrap().count()
    };
    assert_eq!(count_files().await, 1);

    let mut state = state();
    state.apply(&Proposal::new(0, Command::Upgrade { schema: Schema::NEWEST })).result.unwrap();
    let ns = state.namespaces().next().unwrap().name.clone();
    let write = ResourceWrite::put(ns.as_str(), &DeployCommands::default()).unwrap();
    state.apply(&Proposal::new(0, Command::write_resources([write]))).result.unwrap();
    current.borrow_mut().state = Arc::new(state);
    assert_eq!(count_files().await, 2);
    assert_eq!(BackupFile::read(&env, &latest).unwrap().state().resources::<DeployCommands>().count(), 1);

    now.fetch_add(3_600_000, Ordering::Relaxed);
    assert_eq!(count_files().await, 1);
    assert!(!latest.exists());
}
