//! `kenger restore` and `kenger recover`: begin a new cluster with the state of another one.

use std::fmt::Display;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use futures_util::future::join_all;
use kenger_cluster::backup::{self, BackupError, BackupFile, ReplacedState, Survivor};
use kenger_cluster::state::State;
use kenger_cluster::{Env, Inheritance, Member, MemberConfig, PIN_FILE, StartError, doctor, inheritance};
use kenger_deploy::process::exit;
use kenger_deploy::process::runtime::block_on;
use kenger_types::trust::{self, Pin};
use kenger_types::{Invalid, MemberId, Timestamp};
use thiserror::Error;

use crate::machine;
use crate::machine::owner::DirectoryOwner;
use crate::machine::restore::{MachineArgs, Restore};
use crate::machine::restore_plan::{AS_OF_BACKUP, Plan, TokenChoice};
use crate::settings::{self, Arguments};

const AS_OF_SURVIVOR: &str = "as of the last entry: repeat any later revocation, password or allow list";

#[derive(Args)]
pub(crate) struct RestoreCommand {
    /// Backup file from `kengerctl backup`
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Copy of the lost server's /etc/kenger/peer-secret
    #[arg(long, visible_alias = "secret-file", value_name = "FILE")]
    secret: Option<PathBuf>,
    #[command(flatten)]
    tokens: TokenChoice,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    machine: MachineArgs,
}

#[derive(Args)]
pub(crate) struct RecoverCommand {
    #[command(flatten)]
    options: Options,
}

#[derive(Args)]
struct Options {
    /// Show what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    settings: Arguments<settings::Member>,
}

#[derive(Debug, Error)]
enum Problem {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Start(#[from] StartError),
    /// The command cannot be carried out like this.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("nothing was done")]
    Declined,
}

impl Problem {
    fn exit_code(&self) -> u8 {
        match self {
            Problem::Backup(_) | Problem::Start(_) | Problem::Io(_) => exit::IO,
            Problem::Refused(_) | Problem::Invalid(_) => exit::USAGE,
            Problem::Declined => exit::DECLINED,
        }
    }
}

/// Runs `kenger restore`.
pub(crate) fn restore(command: &RestoreCommand) -> ExitCode {
    let RestoreCommand { file, secret, options, .. } = command;
    let settings = &options.settings;
    if settings.is_empty() && !settings.is_check() && matches!(settings.load_one("data_dir"), Ok(None)) {
        return restore_machine(command).unwrap_or_else(|problem| finish("kenger restore", Err(problem)));
    }
    if secret.is_some() {
        let why = "--secret sets up a whole machine; with a member's settings, use --peer-secret-file";
        return finish("kenger restore", Err(Problem::Refused(why.to_owned())));
    }

    if options.dry_run && options.settings.load().is_err() {
        // A backup can be checked on any machine.
        return finish(
            "kenger restore",
            describe(file).and_then(|backup| print_open(backup.state(), AS_OF_BACKUP)),
        );
    }
    report(&options.settings, "kenger restore", |config| restore_to(command, &config))
}

fn restore_machine(command: &RestoreCommand) -> Result<ExitCode, Problem> {
    let RestoreCommand { file, secret, tokens, options, machine } = command;
    let backup = if options.dry_run { describe(file)? } else { BackupFile::read(&Env::system(), file)? };
    let secret = secret.as_deref();
    secret.map_or(Ok(()), |secret| check_secret(secret, backup.state()))?;

    let restore = Restore { file, backup: &backup, secret, tokens: *tokens, yes: options.yes };
    Ok(match options.dry_run {
        true => kenger_deploy::block_on(restore.dry_run(machine)),
        false => kenger_deploy::block_on(restore.run(machine)),
    })
}

/// Fails unless a new member with this secret could unseal the state's keys.
fn check_secret(secret: &Path, state: &State) -> Result<(), Problem> {
    let path = secret.to_string_lossy();
    // It is read again later, which a pipe does not allow.
    if !secret.is_file() {
        return Err(Problem::Refused("--secret must be the path of an existing, regular file".to_owned()));
    }

    match machine::secret::inheritance(secret, state).map_err(Problem::Refused)? {
        Inheritance::Replaced => Err(Problem::Refused(format!(
            "{path} is not the peer secret of this backup; nothing was changed. If the secret is lost, run `kenger \
             init`, and then restore without --secret"
        ))),
        Inheritance::None | Inheritance::Kept(_) => Ok(()),
    }
}

/// Runs `kenger recover`.
pub(crate) fn recover(command: &RecoverCommand) -> ExitCode {
    let options = &command.options;
    report(&options.settings, "kenger recover", |config| recover_in(options, &config))
}

fn report(
    settings: &Arguments<settings::Member>,
    command: &str,
    work: impl FnOnce(MemberConfig) -> Result<(), Problem>,
) -> ExitCode {
    match settings.load_or_exit(command) {
        Ok(loaded) => finish(command, work(loaded.config.member)),
        Err(code) => code,
    }
}

fn finish(command: &str, done: Result<(), Problem>) -> ExitCode {
    match done {
        Ok(()) => exit::OK.into(),
        Err(problem) => {
            let _ = writeln!(io::stderr(), "{command}: {problem}");
            problem.exit_code().into()
        }
    }
}

/// Reads a backup and prints a summary.
fn describe(file: &Path) -> Result<BackupFile, Problem> {
    let backup = BackupFile::read(&Env::system(), file)?;
    print("backup", format!("{}, {} bytes, checksum verified", file.display(), backup.bytes()))?;
    print("cluster", backup.cluster())?;
    print("written", format!("{} by member {}", time(backup.written_at_ms()), backup.member()))?;
    print("content", content(backup.state()))?;
    Ok(backup)
}

fn restore_to(command: &RestoreCommand, config: &MemberConfig) -> Result<(), Problem> {
    let RestoreCommand { file, tokens, options, .. } = command;
    let (env, mut backup) = (Env::system(), describe(file)?);
    let MemberConfig { id, members, data_dir, .. } = config;
    if config.joins {
        let why = "this member joins a running cluster (setting `join`); restore the backup on the member that is \
                   started first, without `join`";
        return Err(Problem::Refused(why.to_owned()));
    }
    let first = members.iter().map(|member| member.id).min().unwrap_or(*id);
    if first != *id {
        let why = format!(
            "member {first} starts the cluster: restore the backup there, not on member {id}. If member {first} was removed, \
             correct the list `members` of all members first"
        );
        return Err(Problem::Refused(why));
    }
    let _owner = DirectoryOwner::assume(data_dir)?;
    let running = ids(block_on(running_members(&env, config))?.into_iter());
    let plan = if options.dry_run {
        Some(block_on(Plan::preview(&backup, config, *tokens))??)
    } else if running.is_none() {
        ReplacedState::check_unused(&env, data_dir)?;
        Some(block_on(Plan::apply(&mut backup, config, *tokens))??)
    } else {
        None
    };
    plan.iter().try_for_each(|plan| print_line(&plan.text()))?;
    print_inheritance(config, backup.state())?;
    let used_by = Member::joined_as(&env, data_dir);
    let used = !matches!(used_by, Ok(None));
    if used {
        let owner = match used_by {
            Ok(Some((member, cluster))) => format!("member {member} of cluster {cluster}"),
            _ => "a member".to_owned(),
        };
        print_line(&format!(
            "\n{} has the data of {owner}. It is moved to a subdirectory.",
            data_dir.display()
        ))?;
    }
    if let Some(running) = running {
        let why = format!("stop all members first; of the others, these still run: {running}");
        // A backup can be checked while its cluster runs.
        if !options.dry_run {
            return Err(Problem::Refused(why));
        }
        print_line(&format!("\n{why}."))?;
    }
    if let Some(why) = plan.as_ref().and_then(Plan::obstacle) {
        return Err(Problem::Refused(why));
    }
    if options.dry_run {
        return Ok(());
    }
    if used {
        confirm("restore the backup", options.yes)?;
    }
    print_moved(block_on(backup::restore(&env, backup, data_dir, config.store))??.as_deref())?;
    let others = match ids(members.iter().map(|member| member.id).filter(|other| other != id)) {
        None => format!("Start member {id} now."),
        Some(others) => format!("Start all members now, the others ({others}) with empty data directories."),
    };
    print_line(&format!(
        "\nThe backup is in {}. {others} They form a new cluster, which replaces the old one: gateways and services follow \
         it, and members of the old cluster are rejected.",
        data_dir.display()
    ))
}

fn print_open(state: &State, advice: &str) -> Result<(), Problem> {
    print_line(&Plan::of_state(state, advice).text())
}

/// Returns the other members that run and belong to a cluster.
async fn running_members(env: &Env, config: &MemberConfig) -> Vec<MemberId> {
    let others: Vec<_> = config.members.iter().filter(|member| member.id != config.id).collect();
    let answers = join_all(others.iter().map(|other| doctor::ask_member(env, config, other))).await;
    let running = others.iter().zip(answers).filter(|(_, answer)| matches!(answer, Ok(Some(_))));
    running.map(|(other, _)| other.id).collect()
}

fn recover_in(options: &Options, config: &MemberConfig) -> Result<(), Problem> {
    let (env, data_dir) = (Env::system(), &config.data_dir);
    let _owner = DirectoryOwner::assume(data_dir)?;
    let next = "Start this member now. It forms a new cluster, which replaces the old one: gateways and services follow it, and \
         members of the old cluster are rejected. Then add members: start each with an empty data directory and the setting \
         `join`, or run `kengerctl member add`. Their old directories may still have lost writes: keep them.";
    if !options.dry_run && Survivor::complete_recovery(&env, data_dir)? {
        return print_line(&format!("Completed the recovery that was interrupted. {next}"));
    }
    let survivor = block_on(Survivor::read(env, config))??;
    let Survivor { member, cluster, last, running, lost, .. } = &survivor;
    let written =
        survivor.last_write_at_ms.map_or_else(String::new, |at| format!(", last write at {}", time(at)));
    print("member", format!("{member} of cluster {cluster}"))?;
    print("last entry", format!("{last}{written}"))?;
    print("content", content(survivor.state()))?;
    print("running", ids(running.iter().copied()).as_deref().unwrap_or("no other member"))?;
    print("silent", ids(lost.iter().copied()).as_deref().unwrap_or("none"))?;
    print_open(survivor.state(), AS_OF_SURVIVOR)?;
    print_inheritance(config, survivor.state())?;
    if survivor.has_majority {
        return Err(Problem::Refused(format!(
            "nothing is lost: member {member} and the running ones are a majority. Start member {member}; if another \
             member has lost its data, run `kengerctl member replace`"
        )));
    }
    print_line(
        "\nAll writes after this last entry are lost. If the data directory of another member still exists, run `kenger \
         recover --dry-run` there, too, and recover the member whose last entry has the highest term, or the highest index in \
         the same term.",
    )?;
    if options.dry_run {
        return Ok(());
    }
    confirm("create a new cluster from this state", options.yes)?;
    print_moved(survivor.recover()?.as_deref())?;
    print_line(&format!("\n{next}"))
}

fn content(state: &State) -> String {
    let (nodes, online) = state.total_counts();
    format!(
        "revision {}, namespaces: {}, nodes: {nodes} ({online} online), configuration entries: {}",
        state.revision(),
        state.namespace_count(),
        state.config().count()
    )
}

fn time(unix_ms: u64) -> String {
    Timestamp::from_unix_ms(unix_ms).to_string()
}

fn ids(members: impl Iterator<Item = MemberId>) -> Option<String> {
    members.map(|id| format!("member {id}")).reduce(|list, next| format!("{list}, {next}"))
}

fn print(title: &str, value: impl Display) -> Result<(), Problem> {
    print_line(&format!("{title:10}  {value}"))
}

fn print_inheritance(config: &MemberConfig, state: &State) -> Result<(), Problem> {
    let outcome = match inheritance(&Env::system(), config, state)? {
        Inheritance::None => return Ok(()),
        Inheritance::Kept(pins) => &kept_pins(&pins, &config.data_dir.join(PIN_FILE)),
        Inheritance::Replaced => {
            "sealed with another peer secret. The new cluster gets a new CA, and all clients need its pin (`kenger pin`). The \
             keys of certificates are lost, too: repeat `kengerctl cert add` and `kengerctl acme enable`. To keep all keys, \
             set `previous_peer_secret` to the old secret before the first start"
        }
    };
    print("CA", outcome)
}

/// Compares the pins with those that the member has last published. A backup may bring back a retired CA.
fn kept_pins(pins: &[Pin], pin_file: &Path) -> String {
    let list = |pins: &[Pin]| pins.iter().map(Pin::to_string).collect::<Vec<_>>().join(" and ");
    let advice = match trust::pin_file(pin_file) {
        Ok(published) if published == pins => "clients keep their pin".to_owned(),
        Ok(published) => format!(
            "warning: {} has {} instead. Clients need a restored pin. If its CA was retired, rotate and retire it again",
            pin_file.display(),
            list(&published)
        ),
        Err(_) => "check that clients have this pin".to_owned(),
    };
    format!("restored with pin {}; {advice}", list(pins))
}

fn print_moved(folder: Option<&Path>) -> Result<(), Problem> {
    folder.map_or(Ok(()), |folder| print_line(&format!("\nThe earlier data is in {}.", folder.display())))
}

fn print_line(line: &(impl Display + ?Sized)) -> Result<(), Problem> {
    Ok(writeln!(io::stdout(), "{line}")?)
}

fn confirm(action: &str, yes: bool) -> Result<(), Problem> {
    if yes {
        return Ok(());
    }
    match kengerctl::ask(&format!("\nDo you want to {action}? [y/N] "))? {
        Some(true) => Ok(()),
        Some(false) => Err(Problem::Declined),
        None => Err(Problem::Refused(format!("use --yes to {action}"))),
    }
}
