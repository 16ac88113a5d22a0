//! Reads the process tree below `kenger run` from `/proc`.

use std::collections::HashSet;
use std::iter::successors;
use std::path::Path;

use kenger_types::Port;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use procfs::process::{Process, Stat, all_processes};

use super::listeners;

const SHELLS: [&str; 7] = ["sh", "ash", "dash", "bash", "ksh", "zsh", "busybox"];

/// Identifies a process, even after the kernel has reused its PID.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ProcessId {
    pub(super) pid: Pid,
    start_ticks: u64,
}

impl ProcessId {
    fn of(stat: &Stat) -> Self {
        Self { pid: Pid::from_raw(stat.pid), start_ticks: stat.starttime }
    }
}

pub(super) struct Descendant {
    pub(super) id: ProcessId,
    /// Whether this process or one of its descendants listens on the program's port, or [is a worker](Self::is_worker).
    pub(super) serves: bool,
    /// The parent's index in the tree. `None` if the parent is `kenger run`.
    pub(super) parent: Option<usize>,
    stat: Stat,
}

impl Descendant {
    pub(super) fn name(&self) -> &str {
        &self.stat.comm
    }

    /// Returns the name of the executable, or of the script if that is Node, without an extension.
    pub(super) fn command_name(&self) -> Option<String> {
        let words = Process::new(self.stat.pid).and_then(|process| process.cmdline()).ok()?;
        let mut names = words.iter().filter_map(|word| Path::new(word).file_stem()?.to_str());
        names.find(|name| *name != "node").map(str::to_owned)
    }

    pub(super) fn group(&self) -> Pid {
        Pid::from_raw(self.stat.pgrp)
    }

    pub(super) fn catches(&self, signal: Signal) -> bool {
        has_signal(self.stat.sigcatch, signal)
    }

    pub(super) fn ignores(&self, signal: Signal) -> bool {
        has_signal(self.stat.sigignore, signal)
    }

    /// A process that handles SIGTERM can finish its job. Wrappers handle it too.
    fn is_worker(&self) -> bool {
        self.catches(Signal::SIGTERM) && !self.is_npm() && !self.is_shell()
    }

    /// npm catches signals that it may not forward. Its process title is `npm COMMAND`.
    pub(super) fn is_npm(&self) -> bool {
        self.name().split(' ').next() == Some("npm")
    }

    /// Checks the executable, because a shell that runs a script has the script's name.
    pub(super) fn is_shell(&self) -> bool {
        let executable = Process::new(self.stat.pid).and_then(|process| process.exe());
        executable.is_ok_and(|path| SHELLS.iter().any(|shell| path.ends_with(shell)))
    }
}

/// The program and all processes that it has started, in any process group or session.
pub(super) struct Tree {
    /// `None` for a worker.
    port: Option<Port>,
    /// Processes that a script started before `exec kenger run`, such as the reader of its log.
    unrelated: HashSet<ProcessId>,
}

impl Tree {
    /// Must be called before the program is started.
    pub(super) fn new(port: Option<Port>) -> Self {
        let mut tree = Self { port, unrelated: HashSet::new() };
        tree.unrelated = tree.read().iter().map(|process| process.id).collect();
        tree
    }

    /// Returns the current processes, parents before their children.
    pub(super) fn read(&self) -> Vec<Descendant> {
        let mut rest = processes();
        rest.retain(|stat| !self.unrelated.contains(&ProcessId::of(stat)));

        let mut tree = Vec::new();
        let mut parents = vec![(Pid::this().as_raw(), None)];
        while let Some((pid, parent)) = parents.pop() {
            for stat in rest.extract_if(.., |stat| stat.ppid == pid) {
                parents.push((stat.pid, Some(tree.len())));
                tree.push(Descendant { id: ProcessId::of(&stat), serves: false, parent, stat });
            }
        }
        if tree.is_empty() {
            return tree;
        }

        let listeners = self.port.map(listeners::on_port);
        for index in (0..tree.len()).rev() {
            let process = &tree[index];
            tree[index].serves = process.serves
                || match &listeners {
                    Some(listeners) => !listeners::sockets_of(process.id.pid).is_disjoint(listeners),
                    // The children of a worker are its jobs.
                    None => process.is_worker() && !ancestors(&tree, process).any(Descendant::is_worker),
                };
            if let Some(parent) = tree[index].parent {
                tree[parent].serves |= tree[index].serves;
            }
        }
        tree
    }
}

pub(super) fn children<'a>(
    tree: &'a [Descendant],
    process: &Descendant,
) -> impl Iterator<Item = &'a Descendant> {
    tree.iter().filter(|child| child.parent.is_some_and(|parent| tree[parent].id == process.id))
}

/// Returns the parent first.
fn ancestors<'a>(tree: &'a [Descendant], process: &Descendant) -> impl Iterator<Item = &'a Descendant> {
    successors(process.parent, |parent| tree[*parent].parent).map(|index| &tree[index])
}

fn processes() -> Vec<Stat> {
    // If `/proc` belongs to another PID namespace, signals to its PIDs would reach the wrong processes.
    if !Process::myself().is_ok_and(|myself| myself.pid == Pid::this().as_raw()) {
        return Vec::new();
    }
    all_processes().into_iter().flatten().flatten().filter_map(|process| process.stat().ok()).collect()
}

/// Tests a signal mask from `/proc`, whose lowest bit is signal 1.
pub(super) fn has_signal(mask: u64, signal: Signal) -> bool {
    mask & (1 << (signal as u32 - 1)) != 0
}
