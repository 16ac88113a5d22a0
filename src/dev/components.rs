//! The components of a development system, each with the command line that starts it. A user can run the same command
//! to start it again.

use std::env;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use kenger_adapters::Adapter;
use kenger_types::text::shell_word;
use serde_json::{Value, json};

use super::directory::Directory;
use super::error::DevError;
use super::layout::{MEMBERS, NAMESPACE, Ports, SERVICES, TOKEN};

/// Time for the gateway's last requests when it stops. Shorter than the time after which it is killed.
const GATEWAY_GRACE: &str = "5s";

/// Limits of [`Component::log_tail`].
const LOG_TAIL_MAX_BYTES: u64 = 4_096;
const LOG_TAIL_MAX_LINES: usize = 12;

/// The stages of the start, in order: each needs the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Members,
    Services,
    Gateway,
}

impl Stage {
    /// Completes the message "waiting for …".
    pub(super) fn goal(self) -> &'static str {
        match self {
            Self::Members => "three members that have elected a leader",
            Self::Services => "two demo services that are registered",
            Self::Gateway => "a gateway that forwards requests",
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Component {
    pub(super) name: String,
    /// Its addresses, for the user.
    pub(super) addresses: String,
    pub(super) stage: Stage,
    /// This program: every component is a subcommand of it.
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<String>,
    pub(super) log: PathBuf,
}

impl Component {
    /// Returns the command line for a shell. It has no secret.
    pub(super) fn command_line(&self) -> String {
        let arguments = self.arguments.iter().map(|argument| shell_word(argument));
        std::iter::once(self.program_word()).chain(arguments).collect::<Vec<_>>().join(" ")
    }

    /// Returns the path of the program, quoted for a shell.
    pub(super) fn program_word(&self) -> String {
        shell_word(&self.program.to_string_lossy())
    }

    /// Returns the last lines of the log.
    pub(super) fn log_tail(&self) -> io::Result<String> {
        let mut file = std::fs::File::open(&self.log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_MAX_BYTES)))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().collect();
        let from = lines.len().saturating_sub(LOG_TAIL_MAX_LINES);
        Ok(lines[from..].iter().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n"))
    }
}

/// Returns all components, and writes their configuration files.
pub(super) fn plan(
    directory: &Directory,
    ports: Ports,
    adapters: &[Adapter],
) -> Result<Vec<Component>, DevError> {
    let program = env::current_exe().map_err(DevError::io("finding the path of this program"))?;
    let mut components = Vec::new();
    for id in 1..=MEMBERS {
        components.push(member(directory, ports, &program, id, adapters)?);
    }
    for (index, (version, weight)) in (0..).zip(SERVICES) {
        components.push(service(directory, ports, &program, index, version, weight));
    }
    components.push(gateway(directory, ports, &program)?);
    Ok(components)
}

fn member(
    directory: &Directory,
    ports: Ports,
    program: &Path,
    id: u16,
    adapters: &[Adapter],
) -> Result<Component, DevError> {
    let name = format!("member-{id}");
    let members = (1..=MEMBERS).map(|id| json!({ "id": id, "peer": ports.peer(id), "api": ports.api(id) }));
    let file = json!({
        "member_id": id,
        "listen_api": ports.api(id),
        "listen_peer": ports.peer(id),
        "data_dir": directory.argument(&name),
        "peer_secret_file": directory.peer_secret_file().to_string_lossy(),
        "members": Vec::from_iter(members),
        "adapters": Vec::from_iter(adapters.iter().map(Adapter::to_string)),
        "tokens": [{ "name": "dev", "role": "admin", "token": TOKEN }],
    });
    let config = write_toml(directory, &name, &file)?;
    Ok(Component {
        name: format!("member {id}"),
        addresses: format!("API http://{}, peers {}", ports.api(id), ports.peer(id)),
        stage: Stage::Members,
        program: program.to_path_buf(),
        arguments: strings(&["serve", "--config", &config]),
        log: directory.join(&format!("{name}.log")),
    })
}

fn service(
    directory: &Directory,
    ports: Ports,
    program: &Path,
    index: u16,
    version: &str,
    weight: u16,
) -> Component {
    let address = ports.service(index);
    let pin_file = directory.pin_file();
    let arguments = [
        "demo-service",
        "--version",
        version,
        "--weight",
        &weight.to_string(),
        "--listen",
        &address.to_string(),
        "--namespace",
        NAMESPACE,
        "--registry",
        &registry(ports).join(","),
        "--token-file",
        &directory.argument(Directory::TOKEN_FILE),
        "--pin-file",
        &pin_file.to_string_lossy(),
    ];
    Component {
        name: format!("demo {version}"),
        addresses: format!("http://{address}"),
        stage: Stage::Services,
        program: program.to_path_buf(),
        arguments: strings(&arguments),
        log: directory.join(&format!("demo-{version}.log")),
    }
}

fn gateway(directory: &Directory, ports: Ports, program: &Path) -> Result<Component, DevError> {
    let file = json!({
        "registry": registry(ports),
        "token": TOKEN,
        "pin_file": directory.pin_file().to_string_lossy(),
        "admin": ports.admin(),
        "cache_file": directory.argument("gateway.cache"),
        "shutdown_grace": GATEWAY_GRACE,
        "listen": [{ "address": ports.gateway(), "namespace": NAMESPACE }],
    });
    let config = write_toml(directory, "gateway", &file)?;
    Ok(Component {
        name: "gateway".to_owned(),
        addresses: format!("http://{}, admin http://{}", ports.gateway(), ports.admin()),
        stage: Stage::Gateway,
        program: program.to_path_buf(),
        arguments: strings(&["gateway", "--config", &config]),
        log: directory.join("gateway.log"),
    })
}

/// Writes a configuration file, readable by its owner only because it has secrets. Returns its path.
fn write_toml(directory: &Directory, name: &str, file: &Value) -> Result<String, DevError> {
    let text = toml::to_string(file).map_err(|error| {
        DevError::Directory(format!("{name}: its configuration cannot be written: {error}"))
    })?;
    let path = directory.write_private(&format!("{name}.toml"), &text)?;
    Ok(path.to_string_lossy().into_owned())
}

/// Returns the URLs of all members.
fn registry(ports: Ports) -> Vec<String> {
    (1..=MEMBERS).map(|id| format!("https://{}", ports.api(id))).collect()
}

fn strings(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_have_no_secrets() {
        let parent = tempfile::tempdir().unwrap();
        let ports = Ports::new(6_000);
        let directory = Directory::open(Some(parent.path()), ports).unwrap();
        let secret = std::fs::read_to_string(directory.peer_secret_file()).unwrap();
        let components = plan(&directory, ports, &[]).unwrap();
        assert_eq!(components.len(), 6);
        for line in components.iter().map(Component::command_line) {
            assert!(!line.contains(TOKEN) && !line.contains(secret.trim()), "{line}");
        }
    }
}
