//! Finds the processes that get a stop signal in place of npm.
//!
//! npm 9.9 and 10.2 catch the signal and drop it, and other versions forward it to their script. So that all versions behave
//! alike, a signal that is meant for npm goes to its script instead. npm exits with the script.

use super::tree::{Descendant, children};

/// These start one command, forward signals to it, and exit with it. Any other program above npm may be a supervisor, such as
/// pm2, which has its own way to stop a server and restarts one that exits.
const THIN_WRAPPERS: [&str; 6] = ["cross-env", "dotenv", "env-cmd", "timeout", "tini", "dumb-init"];

/// Returns whether the process is an npm that runs a script, or a thin wrapper around one.
pub(super) fn is_bypassed(tree: &[Descendant], process: &Descendant) -> bool {
    if process.is_npm() {
        return children(tree, process).next().is_some();
    }
    children(tree, process).any(|child| is_bypassed(tree, child))
        && process.command_name().is_some_and(|name| THIN_WRAPPERS.contains(&name.as_str()))
}

/// Returns the process itself, or npm's script if the process [is bypassed](is_bypassed).
pub(super) fn recipients<'a>(tree: &'a [Descendant], process: &'a Descendant) -> Vec<&'a Descendant> {
    if is_bypassed(tree, process) {
        children(tree, process).flat_map(|child| recipients(tree, child)).collect()
    } else {
        vec![process]
    }
}
