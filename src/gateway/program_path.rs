//! Finds the path at which an upgrade installs the next version of this program.

use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::{env, io, ptr};

use nix::libc::{AT_EXECFN, getauxval};

/// Returns the path by which this program was started, with its symbolic links unresolved. An upgrade may switch
/// any of them, whereas [`env::current_exe`] keeps naming the old release.
pub(super) fn as_invoked() -> io::Result<PathBuf> {
    let running = env::current_exe()?;

    // After `fexecve`, only the first argument has the path.
    let paths = executed_path().into_iter().chain(env::args_os().next().map(PathBuf::from));
    // The shell's `PWD` keeps the link in `cd current && ./kenger`. Joining leaves an absolute path unchanged.
    let directories = [env::var_os("PWD").map(PathBuf::from), env::current_dir().ok()];

    let invoked = paths
        .flat_map(|path| directories.iter().flatten().map(move |directory| directory.join(&path)))
        .find(|path| path.canonicalize().is_ok_and(|resolved| resolved == running));
    Ok(invoked.unwrap_or(running))
}

/// Returns the path that was passed to `execve`. Unlike the first argument, it includes the directory from `PATH`.
fn executed_path() -> Option<PathBuf> {
    // SAFETY: the call has no preconditions, and returns 0 if the entry is missing.
    let address = usize::try_from(unsafe { getauxval(AT_EXECFN) }).ok().filter(|address| *address != 0)?;
    // SAFETY: the entry points to a C string that lives as long as the process, see `getauxval(3)`.
    let path = unsafe { CStr::from_ptr(ptr::with_exposed_provenance(address)) };
    Some(OsStr::from_bytes(path.to_bytes()).into())
}
