//! `kenger app logs`: runs journalctl for an application's units, including those that no longer exist.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::process::Command;

use clap::Args;
use kenger_types::{NamespaceName, ServiceVersion, parse};

use crate::driver::version;
use crate::machine::systemd;
use crate::units::release::Release;
use crate::units::{installed, names};
use crate::{CommandError, Result};

const LINES_DEFAULT: u32 = 100;

#[derive(Args)]
pub struct LogsCommand {
    /// The namespace of the application
    namespace: NamespaceName,
    /// Only this version
    #[arg(long, value_parser = version)]
    version: Option<ServiceVersion>,
    /// Only this worker
    #[arg(long, value_name = "NAME")]
    worker: Option<String>,
    /// Keep printing new lines, also those of later versions
    #[arg(long, short)]
    follow: bool,
    /// Number of lines [default: 100, or all with --since]
    #[arg(long, short = 'n', value_name = "NUMBER")]
    lines: Option<u32>,
    /// Begin this long ago, such as 10m, or at a time such as "2026-01-31 08:00"
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
}

pub(super) async fn show(command: &LogsCommand) -> Result<()> {
    let LogsCommand { namespace, version, worker, follow, lines, since } = command;
    if !names::state_directory(namespace).exists() {
        return Err(installed::not_deployed(namespace));
    }

    let stem = version
        .as_ref()
        .map_or_else(|| names::unit_prefix(namespace) + "*", |version| names::unit(namespace, version));
    let mut journalctl = Command::new("journalctl");
    match worker {
        Some(name) => journalctl.arg(format!("--unit={stem}:worker-{name}.service")),
        // A pattern matches only the units that have logged so far. The slice also has later ones.
        None if version.is_none() => {
            journalctl.args([format!("--unit={stem}"), format!("--unit={}", names::slice(namespace))])
        }
        None => journalctl.args([format!("--unit={stem}.service"), format!("--unit={stem}:*")]),
    };

    // A quiet version may have no lines left, and can still be followed.
    if worker.is_some() || (version.is_some() && !follow) {
        check_names(command, &journalctl).await?;
    }

    let lines = lines.or(since.is_none().then_some(LINES_DEFAULT));
    journalctl.args(lines.map(|lines| format!("--lines={lines}")));
    journalctl.args(since.as_ref().map(|since| match parse::duration(since) {
        Ok(age) => format!("--since=-{}s", age.as_secs()),
        Err(_) => format!("--since={since}"),
    }));
    let error = journalctl.args(["--no-pager", "--no-hostname"]).args(follow.then_some("--follow")).exec();
    Err(CommandError::Other(format!("cannot run journalctl: {error}")))
}

/// Asks the journal, because only that remembers failed versions and their workers.
async fn check_names(command: &LogsCommand, journalctl: &Command) -> Result<()> {
    let filters = journalctl.get_args().filter_map(OsStr::to_str);
    let arguments: Vec<_> = filters.chain(["--quiet", "--lines=1"]).collect();
    if systemd::run("journalctl", &arguments).await.is_ok_and(|line| !line.is_empty()) {
        return Ok(());
    }

    let mut known = BTreeSet::new();
    for release in Release::all(&command.namespace)? {
        known.insert(format!("--version {}", release.version));
        known.extend(release.lifecycle.workers.keys().map(|name| format!("--worker {name}")));
    }
    Err(CommandError::NotFound(format!(
        "the journal has no such lines; {} has [{}]",
        command.namespace,
        Vec::from_iter(known).join(", ")
    )))
}
