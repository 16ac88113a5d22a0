//! Compares a backup with the data directory that it replaces. A restore, its dry run and its question all show this one result.

use std::fmt::Display;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::{fs, io};

use clap::Args;
use kenger_api::restore::{keep_tokens, later_tokens, open_access, prepare, reverted};
use kenger_cluster::backup::{self, BackupFile, ReplacedState};
use kenger_cluster::state::State;
use kenger_cluster::{Env, MemberConfig};
use kenger_types::{Invalid, Timestamp};

pub(crate) const AS_OF_BACKUP: &str = "as of the backup: later revocations are undone, and so are later passwords and allow lists, so repeat them. Tokens issued since are lost";
const AS_OF_DIRECTORY: &str =
    "as of the newer data directory: repeat any revocation or restriction that this member has missed";
const UNDECIDED: &str = "the clients of the tokens that are listed as lost would be rejected; add --keep-tokens or --drop-tokens. Nothing was restored";

/// A running member may write during a copy, which is then unreadable.
const COPY_ATTEMPTS: usize = 3;

/// What happens to the tokens that were issued after the backup.
#[derive(Args, Clone, Copy)]
pub(crate) struct TokenChoice {
    /// Keep the active tokens that a newer data directory has and the backup lacks
    #[arg(long)]
    keep_tokens: bool,
    /// Lose those tokens. If there are any, one of the two flags is required
    #[arg(long, conflicts_with = "keep_tokens")]
    drop_tokens: bool,
}

impl TokenChoice {
    pub(super) fn flag(self) -> Option<&'static str> {
        self.keep_tokens.then_some("--keep-tokens").or(self.drop_tokens.then_some("--drop-tokens"))
    }
}

/// What a restore keeps closed, leaves open, reverts and loses.
#[derive(Default)]
pub(crate) struct Plan {
    lines: Vec<String>,
    /// Tokens would be lost, and the user has not said so.
    is_undecided: bool,
}

impl Plan {
    /// Closes in the backup what the data directory has closed, and keeps its new tokens on request. No member may use the directory.
    pub(crate) async fn apply(
        backup: &mut BackupFile,
        config: &MemberConfig,
        tokens: TokenChoice,
    ) -> Result<Self, Invalid> {
        let replaced = ReplacedState::read(&Env::system(), backup, &config.data_dir, config.store).await;
        Self::amend(backup, replaced, tokens)
    }

    /// As [`Plan::apply`], but changes neither the backup nor the directory, whose member may run.
    pub(crate) async fn preview(
        backup: &BackupFile,
        config: &MemberConfig,
        tokens: TokenChoice,
    ) -> Result<Self, Invalid> {
        let mut replaced = read_copy(backup, config).await;
        for _ in 1..COPY_ATTEMPTS {
            if replaced.is_err() {
                replaced = read_copy(backup, config).await;
            }
        }
        Self::amend(&mut backup.clone(), replaced, tokens)
    }

    /// Returns the plan for a state that nothing is compared with.
    pub(crate) fn of_state(state: &State, advice: &str) -> Self {
        let mut plan = Self::default();
        plan.add_open(state, advice);
        plan
    }

    pub(crate) fn text(&self) -> String {
        self.lines.join("\n")
    }

    /// Returns why the restore must not proceed.
    pub(crate) fn obstacle(&self) -> Option<String> {
        self.is_undecided.then(|| UNDECIDED.to_owned())
    }

    fn amend(
        backup: &mut BackupFile,
        replaced: Result<Option<ReplacedState>, impl Display>,
        tokens: TokenChoice,
    ) -> Result<Self, Invalid> {
        let mut plan = Self::default();
        let replaced = replaced.unwrap_or_else(|error| {
            plan.add("warning", [format!("the revocations in the data directory cannot be read: {error}")]);
            None
        });
        plan.add("closed", prepare(backup, replaced.as_ref(), now())?);

        let Some(newer) = replaced.as_ref().filter(|it| it.is_newer()).map(ReplacedState::state) else {
            plan.add_open(backup.state(), AS_OF_BACKUP);
            return Ok(plan);
        };
        plan.add_open(backup.state(), AS_OF_DIRECTORY);
        plan.add("reverted", reverted(backup.state(), newer));

        let later = later_tokens(backup.state(), newer, now());
        plan.is_undecided = !later.is_empty() && tokens.flag().is_none();
        plan.add(if tokens.keep_tokens { "kept" } else { "lost" }, &later);
        if tokens.keep_tokens {
            keep_tokens(backup, newer, now())?;
            let advice = "there is none to keep. If an earlier restore has lost some, first roll that back, as docs/recovery.md describes";
            plan.add("tokens", later.is_empty().then_some(advice));
        }
        Ok(plan)
    }

    fn add_open(&mut self, state: &State, advice: &str) {
        self.add("open", open_access(state, now()));
        self.add("access", [advice]);
    }

    fn add(&mut self, title: &str, values: impl IntoIterator<Item = impl Display>) {
        self.lines.extend(values.into_iter().map(|value| format!("{title:10}  {value}")));
    }
}

fn now() -> Timestamp {
    Timestamp::from_unix_ms(Env::system().unix_ms())
}

/// Opening a store needs its lock and writes to it, so this opens a temporary copy.
async fn read_copy(backup: &BackupFile, config: &MemberConfig) -> io::Result<Option<ReplacedState>> {
    let data_dir = &config.data_dir;
    if !data_dir.try_exists()? {
        return Ok(None);
    }

    // In a container, nothing else may be writable.
    let scratch = tempfile::tempdir()
        .or_else(|_| tempfile::Builder::new().prefix(backup::COPY_PREFIX).tempdir_in(data_dir))?;
    let copy = scratch.path().join("data");
    copy_directory(data_dir, &copy, backup::is_replaced_by_restore)?;
    let replaced = ReplacedState::read(&Env::system(), backup, &copy, config.store).await;
    replaced.map_err(|error| io::Error::other(format!("in a temporary copy, {error}")))
}

fn copy_directory(from: &Path, to: &Path, is_wanted: fn(&str) -> bool) -> io::Result<()> {
    fs::DirBuilder::new().mode(0o700).create(to)?;

    // Files first: the counters in them must not be ahead of the engine, which is a directory.
    let mut entries = fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| is_wanted(&entry.file_name().to_string_lossy()));
    entries.sort_by_cached_key(|entry| (entry.path().is_dir(), entry.file_name()));

    for entry in entries {
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        if source.is_dir() {
            copy_directory(&source, &target, |_| true)?;
        } else if source.is_file() {
            fs::copy(source, target)?;
        }
    }
    Ok(())
}
