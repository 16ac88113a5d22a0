//! Makes sled's syncs reach the disk.
//!
//! On Linux, sled 0.34 syncs with `sync_file_range(2)`, which writes no metadata and does not flush the disk's cache.
//! Data that sled reports as durable can therefore be lost in a power cut (spacejam/sled#1351, #1452). An additional
//! sync after sled's flush does not help, because sled frees and reuses segments as soon as its own sync has
//! returned. So this module defines the symbol that sled calls, and the definition calls `fdatasync`.
//!
//! The linker might use the C library's definition instead. The engine detects this: it refuses to open if a test
//! write is not followed by a call of this definition (see `sled.rs`).

use std::ffi::{c_int, c_uint};
use std::io;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, Ordering};

use kenger_mutant::{self as mutant, Mutant};

/// sled's default. It fills one segment of its file at a time, from the start.
const SEGMENT_BYTES: i64 = 512 << 10;

static CALLS: AtomicU64 = AtomicU64::new(0);

/// Returns how many times sled has synced since the process started.
pub(super) fn calls() -> u64 {
    // The reference makes the linker include the definition in every program that opens sled.
    std::hint::black_box(sync_file_range as *const ());
    CALLS.load(Ordering::Relaxed)
}

/// Replaces the function of the C library. It syncs the whole file and its size, which is more than the caller asks
/// for.
#[unsafe(no_mangle)]
extern "C" fn sync_file_range(file: c_int, offset: i64, _bytes: i64, _flags: c_uint) -> c_int {
    CALLS.fetch_add(1, Ordering::Relaxed);
    if mutant::is(Mutant::SkipSync) {
        return 0;
    }

    // A sync that changes the file's size waits for the file system's journal, so the file grows once per segment. sled reads
    // zeros as the end of its log. If this fails, the writes extend the file.
    if offset % SEGMENT_BYTES == 0 {
        // SAFETY: it takes plain numbers, and in mode 0 it changes no byte that the file already has.
        unsafe { libc::fallocate(file, 0, offset, SEGMENT_BYTES) };
    }

    // SAFETY: `fdatasync` accepts any number, and returns an error if it is not an open file.
    unsafe { libc::fdatasync(file) }
}

/// Fails if the kernel could not write a page of the file since `file` was opened or since the last call.
///
/// The kernel reports such an error once to each open file. sled's background thread only logs the errors of its own
/// file, so the engine keeps a second open file to receive them, too.
pub(super) fn check_written_back(file: &std::fs::File) -> io::Result<()> {
    // SAFETY: a system call with an open file and plain numbers; it accesses no memory of this process.
    let outcome = unsafe {
        libc::syscall(
            libc::SYS_sync_file_range,
            file.as_raw_fd(),
            0_i64,
            0_i64,
            libc::SYNC_FILE_RANGE_WAIT_BEFORE,
        )
    };
    if outcome == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
