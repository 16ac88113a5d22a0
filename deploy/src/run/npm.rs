//! Finds the processes that get a stop signal in place of npm.
//!
//! npm 9.9 and 10.2 catch the signal and drop it, and other versions forward it. So that a server gets exactly one with all of
//! them, npm gets none while it runs a script.

use nix::sys::signal::Signal;

use super::tree::{Descendant, ancestors};

/// Returns the outermost servers or workers that an npm has started. If one npm has started another, the inner one counts.
pub(super) fn servers(tree: &[Descendant]) -> Vec<&Descendant> {
    let npms = tree.iter().filter(|process| process.serves && process.is_npm());
    let above_npm: Vec<_> = npms.flat_map(|npm| ancestors(tree, npm)).map(|process| process.id).collect();

    // A shell with a trap stops its server itself.
    let is_skipped =
        |process: &&Descendant| process.is_npm() || (process.is_shell() && !process.catches(Signal::SIGTERM));
    tree.iter()
        .filter(|process| process.serves && !is_skipped(process) && !above_npm.contains(&process.id))
        .filter(|process| ancestors(tree, process).take_while(is_skipped).any(Descendant::is_npm))
        .collect()
}

/// Returns the process itself, or the script that it runs if it is npm.
pub(super) fn recipients<'a>(tree: &'a [Descendant], process: &'a Descendant) -> Vec<&'a Descendant> {
    let is_script = |child: &&Descendant| {
        process.is_npm() && child.parent.is_some_and(|parent| tree[parent].id == process.id)
    };
    let scripts: Vec<_> = tree.iter().filter(is_script).flat_map(|script| recipients(tree, script)).collect();
    if scripts.is_empty() { vec![process] } else { scripts }
}
