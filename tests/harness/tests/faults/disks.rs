//! Disks lose their power, are full or read-only, and are removed after the test.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use kenger_harness::{Disks, skip};

/// Runs `test` on a thread of its own, which enters a new mount namespace. Returns the directory of the
/// disks, and whether the test panicked; `None` if this machine has no such disks.
fn with_disks(name: &str, test: fn(&Disks)) -> Option<(PathBuf, bool)> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let thread = std::thread::spawn(move || {
        let disks = Disks::create(2);
        sender.send(disks.as_ref().map(directory).map_err(Clone::clone)).unwrap();
        if let Ok(disks) = disks {
            test(&disks);
        }
    });
    let panicked = thread.join().is_err();
    match receiver.recv().unwrap() {
        Ok(directory) => Some((directory, panicked)),
        Err(reason) => {
            skip(name, &reason);
            None
        }
    }
}

fn directory(disks: &Disks) -> PathBuf {
    disks.data_dir(1).ancestors().nth(2).unwrap().to_path_buf()
}

/// Returns whether a loop device uses a file in `directory`.
fn has_loop_device(directory: &PathBuf) -> bool {
    fs::read_dir("/sys/block").unwrap().flatten().any(|device| {
        fs::read_to_string(device.path().join("loop/backing_file")).is_ok_and(|file| {
            PathBuf::from(file.trim_end_matches(" (deleted)\n").trim()).starts_with(directory)
        })
    })
}

fn assert_removed(directory: &PathBuf) {
    assert!(!directory.exists(), "{} still exists", directory.display());
    assert!(!has_loop_device(directory), "a loop device of {} still exists", directory.display());
}

#[test]
fn a_full_or_read_only_disk_refuses_writes_and_can_be_restored() {
    let name = "a_full_or_read_only_disk_refuses_writes_and_can_be_restored";
    let Some((directory, panicked)) = with_disks(name, |disks| {
        disks.test_write(1).unwrap();
        let full = disks.fill(1).unwrap();
        assert!(full.contains("No space left"), "{full}");
        let error = disks.test_write(1).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::StorageFull, "{error}");
        disks.test_write(2).expect("the other disk works");
        disks.free(1).unwrap();
        disks.test_write(1).unwrap();

        let kept = disks.data_dir(2).with_file_name("kept");
        let mut open = File::create(&kept).unwrap();
        open.write_all(b"kept").unwrap();
        open.sync_all().unwrap();
        disks.make_read_only(2).unwrap();
        assert!(open.write_all(b"x").is_err(), "open files are read-only, too");
        drop(open);
        disks.test_write(1).expect("the other disk works");
        disks.restore(2).unwrap();
        disks.test_write(2).unwrap();
        assert_eq!(fs::read(kept).unwrap(), b"kept");
        assert!(has_loop_device(&directory(disks)), "`assert_removed` can find loop devices");
    }) else {
        return;
    };
    assert!(!panicked);
    assert_removed(&directory);
}

#[test]
fn a_power_cut_loses_exactly_what_was_not_synced() {
    let name = "a_power_cut_loses_exactly_what_was_not_synced";
    let Some((directory, panicked)) = with_disks(name, |disks| {
        let path = |name: &str| disks.data_dir(1).with_file_name(name);
        for (name, is_synced) in [("synced", true), ("unsynced", false)] {
            let mut file = File::create(path(name)).unwrap();
            file.write_all(&[7; 100_000]).unwrap();
            if is_synced {
                file.sync_all().unwrap();
            }
        }
        disks.cut_power(1);
        assert!(disks.test_write(1).is_err(), "the disk refuses writes");
        disks.test_write(2).expect("the other disk works");
        disks.restore(1).unwrap();
        assert_eq!(fs::read(path("synced")).unwrap(), [7; 100_000]);
        assert!(fs::read(path("unsynced")).is_ok_and(|found| found.is_empty()) || !path("unsynced").exists());
        disks.test_write(1).unwrap();
    }) else {
        return;
    };
    assert!(!panicked);
    assert_removed(&directory);
}

#[test]
fn disks_are_removed_after_a_panic() {
    let name = "disks_are_removed_after_a_panic";
    let Some((directory, panicked)) = with_disks(name, |disks| {
        disks.fill(1).unwrap();
        disks.make_read_only(2).unwrap();
        let _open = File::open(disks.data_dir(1).parent().unwrap()).unwrap();
        panic!("this panic is part of the test");
    }) else {
        return;
    };
    assert!(panicked);
    assert_removed(&directory);
}
