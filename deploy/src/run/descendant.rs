//! One process below `kenger run`, and its place in the tree.

use std::collections::HashSet;
use std::iter::successors;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use procfs::ProcResult;
use procfs::process::{FDPermissions, FDTarget, Process, Stat};

/// Identifies a process, even after the kernel has reused its PID.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ProcessId {
    pub(super) pid: Pid,
    start_ticks: u64,
}

impl ProcessId {
    pub(super) fn of(stat: &Stat) -> Self {
        Self { pid: Pid::from_raw(stat.pid), start_ticks: stat.starttime }
    }
}

/// A process that only runs a command for the user. [`super::wrappers`] recognizes it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wrapper {
    Shell,
    /// Runs a script of `package.json`.
    PackageManager,
    /// Runs its own arguments, as `tini`, `timeout` and `uv run` do.
    Launcher,
}

pub(super) struct Descendant {
    pub(super) id: ProcessId,
    /// Whether this process or one of its descendants listens on the program's port, or is a worker.
    pub(super) serves: bool,
    pub(super) wrapper: Option<Wrapper>,
    /// The parent's index in the tree. `None` if the parent is `kenger run`.
    pub(super) parent: Option<usize>,
    stat: Stat,
}

impl Descendant {
    pub(super) fn new(stat: Stat, parent: Option<usize>) -> Self {
        Self { id: ProcessId::of(&stat), serves: false, wrapper: None, parent, stat }
    }

    pub(super) fn name(&self) -> &str {
        &self.stat.comm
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

    /// Returns whether the process is a shell with a `trap` for SIGTERM. To Bash, one for `EXIT` is that too.
    pub(super) fn has_trap(&self) -> bool {
        self.wrapper == Some(Wrapper::Shell) && self.catches(Signal::SIGTERM)
    }

    /// Returns whether SIGSTOP has taken effect.
    pub(super) fn is_paused(&self) -> bool {
        self.stat.state == 'T'
    }

    /// Returns whether the process is a copy of its parent, which has not called `exec`.
    pub(super) fn is_fork(&self) -> bool {
        /// From `linux/sched.h`.
        const PF_FORKNOEXEC: u32 = 0x40;
        self.stat.flags & PF_FORKNOEXEC != 0
    }

    /// Returns whether the process has the other end of a pipe to which `writer` prints, as with `while read … < <(writer)`.
    pub(super) fn reads_output_of(&self, writer: &Self) -> bool {
        let pipes = |process: &Self, permission: FDPermissions| -> HashSet<u64> {
            let files = process.read(Process::fd).into_iter().flatten().flatten();
            let pipes = files.filter_map(|file| match file.target {
                FDTarget::Pipe(inode) if file.mode().contains(permission) => Some(inode),
                _ => None,
            });
            pipes.collect()
        };
        !pipes(self, FDPermissions::READ).is_disjoint(&pipes(writer, FDPermissions::WRITE))
    }

    /// Reads from `/proc`. Returns `None` if the process has exited, or belongs to another user.
    pub(super) fn read<T>(&self, read: impl FnOnce(&Process) -> ProcResult<T>) -> Option<T> {
        Process::new(self.stat.pid).and_then(|process| read(&process)).ok()
    }
}

pub(super) fn children<'a>(
    tree: &'a [Descendant],
    process: &Descendant,
) -> impl Iterator<Item = &'a Descendant> {
    tree.iter().filter(|child| child.parent.is_some_and(|parent| tree[parent].id == process.id))
}

pub(super) fn descendants<'a>(
    tree: &'a [Descendant],
    process: &Descendant,
) -> impl Iterator<Item = &'a Descendant> {
    tree.iter().filter(|other| ancestors(tree, other).any(|ancestor| ancestor.id == process.id))
}

/// Returns the parent first.
pub(super) fn ancestors<'a>(
    tree: &'a [Descendant],
    process: &Descendant,
) -> impl Iterator<Item = &'a Descendant> {
    successors(process.parent, |parent| tree[*parent].parent).map(|index| &tree[index])
}

/// Tests a signal mask from `/proc`, whose lowest bit is signal 1.
pub(super) fn has_signal(mask: u64, signal: Signal) -> bool {
    mask & (1 << (signal as u32 - 1)) != 0
}
