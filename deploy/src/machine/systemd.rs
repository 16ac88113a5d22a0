//! Calls systemd's programs, and installs the defaults that all units share.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::OnceLock;

use tokio::process::Command;

use super::layout::{Access, Layout, Service, failed};
use crate::{CommandError, Result};

/// The directory of the units that commands write.
pub const UNIT_DIRECTORY: &str = "/etc/systemd/system";
/// The program in the units of the package.
pub const PACKAGED_PROGRAM: &str = "/usr/bin/kenger";
const PACKAGED_UNITS: [&str; 2] = ["/lib/systemd/system", "/usr/lib/systemd/system"];
/// Path, content and mode of the package's other files.
const DEFAULTS: [(&str, &str, u32); 4] = [
    (
        "/etc/systemd/system/kenger-app-.service.d/00-kenger.conf",
        include_str!("defaults/kenger-app.conf"),
        0o644,
    ),
    ("/etc/systemd/system/nftables.service.d/kenger.conf", include_str!("defaults/nftables.conf"), 0o644),
    ("/etc/needrestart/conf.d/kenger.conf", include_str!("defaults/needrestart.conf"), 0o644),
    (
        "/etc/needrestart/restart.d/kenger-gateway.service",
        include_str!("defaults/needrestart-gateway"),
        0o755,
    ),
];
/// Directories that the units cannot see.
pub(crate) const HIDDEN_DIRECTORIES: [&str; 5] = ["/root", "/home", "/run/user", "/tmp", "/var/tmp"];
/// The number of lines that an error quotes from a unit's log.
const LOG_LINES: usize = 25;

/// Fails unless this process can manage units. `otherwise` names the alternative.
pub fn require(otherwise: &str) -> Result<()> {
    // As `sd_booted(3)`.
    if !Path::new("/run/systemd/system").is_dir() {
        return Err(CommandError::Usage(format!("systemd does not run on this machine; {otherwise}")));
    }
    if !nix::unistd::geteuid().is_root() {
        return Err(CommandError::Usage(format!("this needs root: use sudo, or {otherwise}")));
    }

    // Before the command waits for anything.
    own_path().map(drop)
}

/// Returns where this program was at the first call. An upgrade may move or replace the file while a command waits.
pub fn own_path() -> Result<PathBuf> {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    let current = std::env::current_exe()?;
    Ok(PATH.get_or_init(|| without_deletion_mark(current)).clone())
}

/// See `proc_pid_exe(5)`.
fn without_deletion_mark(path: PathBuf) -> PathBuf {
    match path.as_os_str().as_bytes().strip_suffix(b" (deleted)") {
        Some(original) if !path.exists() => OsStr::from_bytes(original).into(),
        _ => path,
    }
}

/// Returns the path by which units start this program.
pub fn program() -> Result<PathBuf> {
    let program = own_path()?;
    if HIDDEN_DIRECTORIES.iter().any(|directory| program.starts_with(directory)) {
        let path = kenger_types::text::shell_word(&program.to_string_lossy());
        return Err(CommandError::Usage(format!(
            "services cannot run {path}; install the package, or run `install {path} /usr/local/bin/ && ln -sf kenger \
             /usr/local/bin/kengerctl`, and then use that copy"
        )));
    }
    Ok(program)
}

/// Runs a program and returns its output. Ctrl-C does not reach it.
pub async fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).process_group(0);
    let failed = |why: &str| {
        CommandError::Other(format!("`{program} {}` failed: {}", arguments.join(" "), why.trim()))
    };

    let output = command.output().await.map_err(|error| failed(&error.to_string()))?;
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

pub async fn systemctl(arguments: &[&str]) -> Result<()> {
    run("systemctl", arguments).await.map(drop)
}

pub(crate) async fn properties<const N: usize>(unit: &str, names: [&str; N]) -> Result<[String; N]> {
    let shown = run("systemctl", &["show", "--property", &names.join(","), unit]).await?;
    let value = |name| shown.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    Ok(names.map(|name| value(name).unwrap_or_default().to_owned()))
}

/// Returns the last lines of a unit's log, indented. `since` is a time in Unix seconds.
pub async fn log_tail(unit: &str, since: u64) -> String {
    log_lines(unit, since, LOG_LINES).await
}

/// As [`log_tail`], with at most `count` lines.
pub(crate) async fn log_lines(unit: &str, since: u64, count: usize) -> String {
    // The journal may not have stored the last words of a process yet.
    let _ = run("journalctl", &["--sync"]).await;
    let filters = [format!("--unit={unit}"), format!("--since=@{since}"), format!("--lines={count}")];
    // With `--since`, `--lines` would count from the start.
    let arguments = filters.iter().map(String::as_str).chain(["--reverse", "--output=cat", "--quiet"]);
    match run("journalctl", &arguments.collect::<Vec<_>>()).await {
        Ok(log) => log
            .lines()
            .rev()
            .filter(|line| !line.contains(" INFO kenger_sdk"))
            .flat_map(|line| ["\n  | ", line])
            .collect(),
        Err(error) => format!("\n  {}", error.describe().0),
    }
}

/// Creates a system user with its group, unless it exists.
pub async fn create_user(name: &str, description: &str) -> Result<()> {
    let line = format!("u {name} - \"{description}\" /var/lib/{name}");
    run("systemd-sysusers", &["--inline", &line]).await.map(drop)
}

pub fn unit(service: Service) -> String {
    format!("kenger-{}.service", service.name())
}

/// Returns true if this program and its units come from the package.
pub fn is_packaged() -> Result<bool> {
    let has_units =
        PACKAGED_UNITS.iter().any(|directory| Path::new(directory).join(unit(Service::Member)).exists());
    Ok(has_units && program()? == Path::new(PACKAGED_PROGRAM))
}

/// Writes those of [`DEFAULTS`] that are missing, unless the package has them.
pub fn install_defaults() -> Result<()> {
    if is_packaged()? {
        return Ok(());
    }
    for (path, text, mode) in DEFAULTS {
        let path = Path::new(path);
        if fs::symlink_metadata(path).is_err() {
            Layout::System.write(path, text, Access::Everyone)?;
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(failed(path))?;
        }
    }
    Ok(())
}

/// Quotes one word for a setting that unquotes and resolves specifiers, see "Quoting" in `systemd.syntax(7)`.
pub fn quote(word: impl AsRef<OsStr>) -> String {
    let mut quoted = String::from('"');
    for chunk in word.as_ref().as_bytes().utf8_chunks() {
        for char in chunk.valid().chars() {
            match char {
                '"' | '\\' => quoted.extend(['\\', char]),
                '%' => quoted.push_str("%%"),
                // systemd rejects a file with a noncharacter such as U+FFFF.
                _ if char.is_alphanumeric() || char.is_ascii_graphic() || char == ' ' => quoted.push(char),
                _ => escape_bytes(&mut quoted, char.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        escape_bytes(&mut quoted, chunk.invalid());
    }
    quoted + "\""
}

/// Quotes an argument in a command line, where systemd also substitutes variables.
pub(crate) fn quote_argument(argument: impl AsRef<OsStr>) -> String {
    quote(argument).replace('$', "$$")
}

fn escape_bytes(text: &mut String, bytes: &[u8]) {
    for byte in bytes {
        let _ = write!(text, "\\x{byte:02x}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_program_keeps_its_path() {
        for path in ["/usr/bin/kenger", "/usr/bin/kenger (deleted)"] {
            assert_eq!(without_deletion_mark(path.into()), Path::new(PACKAGED_PROGRAM));
        }
    }

    #[test]
    fn no_argument_can_end_its_line_or_be_substituted() {
        assert_eq!(quote_argument("50% of $HOME"), r#""50%% of $$HOME""#);
        assert_eq!(quote_argument("a\nUser=root\\"), r#""a\x0aUser=root\\""#);
        assert_eq!(quote_argument(OsStr::from_bytes(b"\"caf\xc3\xa9\xff")), r#""\"café\xff""#);
    }
}
