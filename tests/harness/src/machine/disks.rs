//! A disk for each member: an ext4 file system in a file, which can lose its power, be full, or turn
//! read-only.
//!
//! The disks are mounted in a mount namespace of the thread that creates them; processes that it starts
//! afterwards see them, too. When these have ended, the kernel removes the namespace with its mounts and loop
//! devices.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use nix::errno::Errno;
use nix::sched::{CloneFlags, unshare};
use tempfile::TempDir;

use crate::member::MemberId;

/// Small, so that a disk is full within a second.
const DISK_MEGABYTES: u64 = 192;
/// Sizes of the writes that fill a disk. At the end less than the last size is free.
const FILL_CHUNK_BYTES: [usize; 3] = [4 << 20, 64 << 10, 512];
const FILL_MAX_BYTES: u64 = 2 * (DISK_MEGABYTES << 20);

/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: from now on neither data nor the journal is written.
const SHUTDOWN_NO_LOG_FLUSH: u32 = 2;
nix::ioctl_read!(ext4_ioc_shutdown, b'X', 125, u32);

/// The disks of all members.
#[derive(Debug)]
pub struct Disks {
    members: u64,
    directory: TempDir,
}

impl Disks {
    /// Creates and mounts a disk for each of the members 1 to `members`. The calling thread stays in a new
    /// mount namespace.
    ///
    /// # Errors
    /// This machine cannot do it, for example because the test does not run as root.
    pub fn create(members: u64) -> Result<Self, String> {
        if !nix::unistd::geteuid().is_root() {
            return Err("only root can mount disks".to_owned());
        }
        unshare(CloneFlags::CLONE_NEWNS)
            .map_err(|error| format!("cannot create a mount namespace: {error}"))?;
        run(Command::new("mount").args(["--make-rprivate", "/"]))?;
        let directory = TempDir::with_prefix("kenger-disks-").map_err(|error| error.to_string())?;
        let disks = Self { members, directory };
        for id in 1..=members {
            let image = File::create(disks.image(id)).map_err(|error| error.to_string())?;
            image.set_len(DISK_MEGABYTES << 20).map_err(|error| error.to_string())?;
            run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(disks.image(id)))?;
            fs::create_dir(disks.mount_point(id)).map_err(|error| error.to_string())?;
            disks.mount(id)?;
        }
        Ok(disks)
    }

    pub fn data_dir(&self, id: MemberId) -> PathBuf {
        self.mount_point(id).join("data")
    }

    /// Cuts the disk's power: nothing is written to it any more, and the file system reports errors.
    ///
    /// # Panics
    /// The kernel refuses.
    pub fn cut_power(&self, id: MemberId) {
        let mount_point = File::open(self.mount_point(id)).unwrap();
        let mut flags = SHUTDOWN_NO_LOG_FLUSH;
        // SAFETY: the request reads one `u32`, which outlives the call.
        let result = unsafe { ext4_ioc_shutdown(mount_point.as_raw_fd(), &raw mut flags) };
        result.unwrap_or_else(|error| panic!("the power of disk {id} could not be cut: {error}"));
    }

    /// Mounts the disk again, writable and with free space. The kernel replays the journal.
    ///
    /// # Errors
    /// A process still uses the disk, or it cannot be mounted.
    pub fn restore(&self, id: MemberId) -> Result<(), String> {
        run(Command::new("umount").arg(self.mount_point(id)))?;
        self.mount(id)?;
        self.free(id)
    }

    /// Writes to the disk until it is full. Returns the error that the disk reported then.
    ///
    /// # Errors
    /// A write fails for another reason.
    pub fn fill(&self, id: MemberId) -> Result<String, String> {
        let path = self.fill_file(id);
        let mut file = OpenOptions::new().create(true).append(true).open(&path).map_err(|e| e.to_string())?;
        let (mut written, mut full) = (0, None);
        for size in FILL_CHUNK_BYTES {
            while written < FILL_MAX_BYTES {
                match file.write(&vec![7; size]) {
                    Ok(length) => written += length as u64,
                    Err(error) if error.kind() == ErrorKind::StorageFull => {
                        full = Some(error.to_string());
                        break;
                    }
                    Err(error) => return Err(error.to_string()),
                }
            }
        }
        // ext4 allocates blocks late; the sync makes it allocate them now.
        let synced = file.sync_all().err().filter(|error| error.kind() != ErrorKind::StorageFull);
        match (full, synced) {
            (Some(full), None) => Ok(format!("{full}, after {} KiB", written >> 10)),
            (_, Some(error)) => Err(error.to_string()),
            (None, None) => Err(format!("the disk is not full after {written} bytes")),
        }
    }

    /// Removes the file with which [`Disks::fill`] filled the disk.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn free(&self, id: MemberId) -> Result<(), String> {
        match fs::remove_file(self.fill_file(id)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.to_string()),
            _ => Ok(()),
        }
    }

    /// Triggers a file system error, after which ext4 mounts the disk read-only.
    ///
    /// # Errors
    /// The disk is still writable.
    pub fn make_read_only(&self, id: MemberId) -> Result<(), String> {
        let device = self.device(id)?;
        let name = device.rsplit('/').next().unwrap_or_default();
        let trigger = format!("/sys/fs/ext4/{name}/trigger_fs_error");
        // This write fails even if it had its effect.
        let _ = fs::write(&trigger, "1");
        match self.test_write(id) {
            Err(error) if error.raw_os_error() == Some(Errno::EROFS as i32) => Ok(()),
            other => Err(format!("{trigger} had no effect: {other:?}")),
        }
    }

    /// Writes and syncs a small file.
    ///
    /// # Errors
    /// The disk's own error.
    pub fn test_write(&self, id: MemberId) -> io::Result<()> {
        let path = self.mount_point(id).join("test-write");
        let mut file = File::create(&path)?;
        file.write_all(&[7; 8_192])?;
        file.sync_all()?;
        fs::remove_file(path)
    }

    fn device(&self, id: MemberId) -> Result<String, String> {
        let mounts = fs::read_to_string("/proc/thread-self/mounts").map_err(|error| error.to_string())?;
        let mount_point = self.mount_point(id).display().to_string();
        let device = mounts.lines().find_map(|line| {
            let mut words = line.split(' ');
            let device = words.next()?;
            (words.next()? == mount_point).then(|| device.to_owned())
        });
        device.ok_or_else(|| format!("{mount_point} is not mounted"))
    }

    fn mount(&self, id: MemberId) -> Result<(), String> {
        let mut mount = Command::new("mount");
        mount.args(["-o", "loop,errors=remount-ro"]).arg(self.image(id)).arg(self.mount_point(id));
        run(&mut mount)
    }

    fn mount_point(&self, id: MemberId) -> PathBuf {
        self.directory.path().join(format!("disk-{id}"))
    }

    fn image(&self, id: MemberId) -> PathBuf {
        self.directory.path().join(format!("disk-{id}.img"))
    }

    fn fill_file(&self, id: MemberId) -> PathBuf {
        self.mount_point(id).join("fill")
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        // The temporary directory can only be removed after the disks in it are unmounted.
        for id in 1..=self.members {
            if let Err(error) = run(Command::new("umount").arg("--lazy").arg(self.mount_point(id))) {
                // If standard error is closed, the error cannot be shown.
                let _ = io::stderr().write_all(format!("{error}\n").as_bytes());
            }
        }
    }
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}
