//! Runs a command once as a transient unit, with a version's user, directory, variables and drop-ins.

use std::process::{ExitCode, Stdio};

use kenger_types::ServiceVersion;
use kenger_types::text::shell_word;
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use super::definition::Definition;
use super::environment;
use super::environment::ENV;
use super::lifecycle::SHELL;
use super::startup::Failure;
use super::unit::{STATE_INTERVAL, Unit};
use crate::Result;
use crate::machine::systemd;
use crate::process::env::unix_seconds;
use crate::process::exit;
use crate::process::signals::StopSignals;
use crate::process::terminal::say;

const COMMAND_VARIABLE: &str = "KENGER_COMMAND";

/// Runs the command of `--before`. It logs to the journal, so that a lost terminal does not interrupt a migration. Only Ctrl-C
/// does. The command has ended when this returns.
pub(super) async fn run_before(
    definition: &Definition,
    interrupt: &CancellationToken,
) -> Result<Option<Failure>> {
    let Some(script) = &definition.pinned().lifecycle.before else { return Ok(None) };
    let unit = definition.unit.before();
    let since = unix_seconds();
    say(&format!("running {script}"));

    let identifier = format!("--property=SyslogIdentifier={}-before", unit.namespace);
    let options = ["--service-type=oneshot", &identifier];
    let mut command =
        systemd_run(definition, &unit, &options, [SHELL, "-c", script].map(String::from).into());
    let problem = tokio::select! {
        output = command.stdin(Stdio::null()).process_group(0).kill_on_drop(true).output() => {
            let output = output?;
            if output.status.success() {
                say(&format!("it has finished{}", systemd::log_tail(&unit.to_string(), since).await));
                return Ok(None);
            }
            format!("failed. {}", String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default())
        }
        () = interrupt.cancelled() => "was interrupted".to_owned(),
    };

    // The unit outlives a systemd-run that was killed, or has lost its connection.
    while !interrupt.is_cancelled() && unit.is_running().await? {
        tokio::time::sleep(STATE_INTERVAL).await;
    }
    // Fails if it is gone.
    let _ = unit.suspend().await;
    Ok(Some(Failure::new(unit, format!("was not started, because --before {problem}"))))
}

/// Runs a command with this process's terminal or pipes, and returns its exit code.
pub(super) async fn run_attached(definition: &Definition, words: Vec<String>) -> Result<ExitCode> {
    // It belongs to no version, so that a deployment does not stop it.
    let unit = Unit::new(&definition.unit.namespace, &ServiceVersion::none());
    let unit = unit.companion(&format!("run-{}", std::process::id()));
    let mut stop = StopSignals::listen()?;

    // With both flags, systemd-run allocates a terminal only if it has one.
    let mut child = systemd_run(definition, &unit, &["--pty", "--pipe", "--wait"], words).spawn()?;
    let code = tokio::select! {
        status = child.wait() => status?.code(),
        () = stop.next() => None,
    };

    // The unit outlives an interrupted systemd-run. This fails if it is gone.
    let _ = unit.suspend().await;
    child.wait().await?;
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(exit::INTERRUPTED).into())
}

fn systemd_run(definition: &Definition, unit: &Unit, options: &[&str], words: Vec<String>) -> Command {
    let mut command = Command::new("systemd-run");
    command.args(["--quiet", "--collect", &format!("--unit={unit}")]).args(options);
    // The default description would put the arguments into the journal.
    command.arg(format!("--description=Command of {}", unit.namespace));

    // A transient unit resolves no specifiers.
    for setting in definition.sandbox().lines().filter(|line| !line.starts_with('#')) {
        command.arg(format!("--property={}", setting.replace("%%", "%")));
    }

    // If another deployment reloads systemd before the unit starts, `$`, `;` and quotes in its arguments get escaped twice (seen in
    // systemd 252). Variables survive that.
    let words = environment::renaming_option(&definition.variables).into_iter().chain(words);
    let line = Vec::from_iter(words.map(|word| shell_word(&word))).join(" ");
    command.arg(format!("--setenv={COMMAND_VARIABLE}=unset {COMMAND_VARIABLE}; exec {ENV} {line}"));
    command.args(["--", SHELL, "--norc", "-c", &format!("source <(/usr/bin/printenv {COMMAND_VARIABLE})")]);
    command
}
