//! Reads the process tree below `kenger run` from `/proc`.

use std::collections::HashSet;

use kenger_types::Port;
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use procfs::process::{Process, Stat, all_processes};

use super::descendant::{Descendant, ProcessId, ancestors};
use super::{listeners, wrappers};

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
                tree.push(Descendant::new(stat, parent));
            }
        }
        if tree.is_empty() {
            return tree;
        }

        for index in (0..tree.len()).rev() {
            tree[index].wrapper = wrappers::recognize(&tree, &tree[index]);
        }

        let listeners = self.port.map(listeners::on_port);
        for index in (0..tree.len()).rev() {
            let process = &tree[index];
            tree[index].serves = process.serves
                || match &listeners {
                    Some(listeners) => !listeners::sockets_of(process.id.pid).is_disjoint(listeners),
                    // The children of a worker are its jobs.
                    None => is_worker(process) && !ancestors(&tree, process).any(is_worker),
                };
            if let Some(parent) = tree[index].parent {
                tree[parent].serves |= tree[index].serves;
            }
        }
        tree
    }
}

/// A process that handles SIGTERM can finish its job.
fn is_worker(process: &Descendant) -> bool {
    process.catches(Signal::SIGTERM) && process.wrapper.is_none()
}

fn processes() -> Vec<Stat> {
    // If `/proc` belongs to another PID namespace, signals to its PIDs would reach the wrong processes.
    if !Process::myself().is_ok_and(|myself| myself.pid == Pid::this().as_raw()) {
        return Vec::new();
    }

    let all = all_processes().into_iter().flatten().flatten().filter_map(|process| process.stat().ok());
    // A paused shell does not reap its children. A process whose main thread has exited looks like a zombie too.
    all.filter(|stat| stat.state != 'Z' || stat.num_threads > 1).collect()
}
