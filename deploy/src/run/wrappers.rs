//! Tells the wrappers of a program from the program.
//!
//! A wrapper is a process that was told which command to run, and only waits for it. The shape of the tree is no evidence: a
//! worker with its job, or a master with one worker, looks the same. In doubt a process is the program, which leaves its
//! children to it.

use std::fs;
use std::path::Path;

use nix::sys::signal::Signal;
use procfs::process::Process;

use super::descendant::{Descendant, Wrapper, children, descendants};
use super::listeners;

// These read their command from a file, so their arguments do not show it.
const SHELLS: [&str; 7] = ["sh", "ash", "dash", "bash", "ksh", "zsh", "busybox"];
const PACKAGE_MANAGERS: [&str; 9] =
    ["npm", "npx", "pnpm", "pnpx", "pn", "pnx", "yarn", "yarnpkg", "corepack"];

/// The descendants of the process must have been recognized already.
pub(super) fn recognize(tree: &[Descendant], process: &Descendant) -> Option<Wrapper> {
    // A shell that runs a script has the script's name.
    let executable = process.read(Process::exe);
    if executable.is_some_and(|path| SHELLS.iter().any(|shell| path.ends_with(shell))) {
        return Some(Wrapper::Shell);
    }

    let words = process.read(Process::cmdline)?;
    let program = words.iter().map(|word| command_name(word)).find(|name| !["node", "nodejs"].contains(name));
    if program.is_some_and(|name| PACKAGE_MANAGERS.contains(&name)) {
        return Some(Wrapper::PackageManager);
    }

    is_launcher(tree, process, &words).then_some(Wrapper::Launcher)
}

/// Returns the children that get a stop signal in place of the process. There are none if it gets the signal itself.
pub(super) fn wrapped<'a>(tree: &'a [Descendant], process: &Descendant) -> Vec<&'a Descendant> {
    match process.wrapper {
        Some(Wrapper::PackageManager | Wrapper::Launcher) => children(tree, process).collect(),
        // Its other children, such as a log pipe, are needed until the program has exited.
        Some(Wrapper::Shell) if !process.has_trap() => {
            children(tree, process).filter(|child| child.serves).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the processes that get a stop signal which is meant for this one.
pub(super) fn programs<'a>(tree: &'a [Descendant], process: &'a Descendant) -> Vec<&'a Descendant> {
    let wrapped = wrapped(tree, process);
    if wrapped.is_empty() {
        return vec![process];
    }
    wrapped.into_iter().flat_map(|child| programs(tree, child)).collect()
}

fn is_launcher(tree: &[Descendant], process: &Descendant, words: &[String]) -> bool {
    let [child] = children(tree, process).collect::<Vec<_>>()[..] else { return false };
    // Without a handler, it does not matter how many signals arrive.
    let has_handler = descendants(tree, process).any(|process| process.catches(Signal::SIGTERM));

    has_handler && !child.is_fork() && names_child(tree, process, words, child) && only_waits(process, child)
}

/// Returns whether the arguments of the process are the command of its child.
fn names_child(tree: &[Descendant], process: &Descendant, words: &[String], child: &Descendant) -> bool {
    // `node app.js` may start `node app.js`, so an interpreter's script is no argument.
    let own_words = if process.read(Process::exe) == child.read(Process::exe) { 2 } else { 1 };
    let arguments = words.get(own_words..).unwrap_or_default();
    let position = |names: &[&str]| arguments.iter().position(|word| names.contains(&command_name(word)));

    // `npx` calls itself `npm`.
    if child.wrapper == Some(Wrapper::PackageManager) {
        return position(&PACKAGE_MANAGERS).is_some();
    }

    // After `#!`, the command is the second word. A source file is no command: `nodemon app.js` does more than run it. A process
    // that has set its title has only one word.
    let command = child.read(Process::cmdline).unwrap_or_default();
    let is_executed = |script: &String| child.wrapper.is_some() || Path::new(script).extension().is_none();
    let script = command.get(1).filter(|script| is_executed(script));
    let names: Vec<_> = command.first().into_iter().chain(script).map(|word| command_name(word)).collect();
    let Some(start) = position(&names).filter(|_| command.len() == 1 || ends_alike(words, &command)) else {
        return false;
    };

    // An option may ask for more than waiting, as in `dumb-init --rewrite 15:3 nginx` or `nodemon --exec`. A package manager
    // would not pass that on reliably.
    let has_options = arguments[..start].iter().any(|word| word.starts_with('-') && word != "--");
    let is_package_manager = |process: &Descendant| process.wrapper == Some(Wrapper::PackageManager);
    !has_options || child.wrapper.is_some() && descendants(tree, child).any(is_package_manager)
}

fn ends_alike(first: &[String], second: &[String]) -> bool {
    first.last().zip(second.last()).is_some_and(|(a, b)| Path::new(a).file_name() == Path::new(b).file_name())
}

/// A supervisor such as pm2 collects its child's output. A consumer that runs a command for each job feeds its input, or is
/// connected to a queue.
fn only_waits(process: &Descendant, child: &Descendant) -> bool {
    let file = |process: &Descendant, fd: u8| fs::read_link(format!("/proc/{}/fd/{fd}", process.id.pid)).ok();
    // Those of another user cannot be read, and such a process could not be signalled either.
    let shares_streams =
        [0, 1].into_iter().all(|fd| file(process, fd).is_some_and(|own| Some(own) == file(child, fd)));
    let own_sockets = &listeners::sockets_of(process.id.pid) - &listeners::sockets_of(child.id.pid);

    shares_streams && !listeners::includes_tcp(&own_sockets)
}

/// Reduces a path or a process title to a name without extension and version.
fn command_name(word: &str) -> &str {
    let path = word.split(' ').next().unwrap_or_default();
    let stem = Path::new(path).file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    match stem.trim_end_matches(|last: char| !last.is_alphabetic()) {
        "" => stem,
        name => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_name_has_no_directory_extension_or_version() {
        for (word, name) in [
            ("/usr/bin/python3.11", "python"),
            ("/opt/pnpm/bin/pnpm.cjs", "pnpm"),
            (".yarn/releases/yarn-4.1.0.cjs", "yarn"),
            ("npm run build/all", "npm"),
            ("gunicorn: master [app]", "gunicorn"),
            ("npm-run-all", "npm-run-all"),
            ("8000", "8000"),
        ] {
            assert_eq!(command_name(word), name);
        }
    }
}
