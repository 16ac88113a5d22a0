//! Writes the units of one version: the program, its spare and its workers, each under `kenger run`.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use kenger_types::NamespaceName;

use super::definition::Definition;
use super::environment::{self, ENV, Variable};
use super::lifecycle::SHELL;
use super::names;
use super::paused::Paused;
use super::unit::Unit;
use crate::Result;
use crate::machine::layout::{Access, Layout};
use crate::machine::network::NFT;
use crate::machine::systemd::{self, HIDDEN_DIRECTORIES, quote, quote_argument};
use crate::process::exit;
use crate::run::turn;
use crate::units::EARLIER_VARIABLE;

/// The exit code of a version that has lost. Programs, shells and systemd do not use it.
const LOST: u8 = 119;
/// After a reboot, a program may need much longer than at its deployment.
const UNIT_START_TIMEOUT_MIN: Duration = Duration::from_secs(300);
/// systemd waits this much longer than `kenger run`, which logs what it kills.
const STOP_MARGIN: Duration = Duration::from_secs(10);
/// The hooks run as root, so they must not search the application's `PATH`.
const SYSTEMCTL: &str = "/bin/systemctl";
const SYSTEMD_RUN: &str = "/usr/bin/systemd-run";
const RESTART: &str = "Restart=always\nRestartSec=1\n";
/// Without a program, the unit only starts and stops the workers.
const WORKERS_ONLY: &str = "Type=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n";

impl Definition {
    pub(super) async fn install(&self) -> Result<()> {
        systemd::install_defaults()?;
        self.unit.ports().claim(self.has_port().into())?;
        self.install_variables()?;

        for (name, command) in &self.pinned().lifecycle.workers {
            self.write(
                &self.unit.worker(name),
                &format!("PartOf={}\n", self.unit),
                &self.worker(name, command)?,
            )?;
        }
        let main = if self.has_port() { self.server()? + RESTART } else { WORKERS_ONLY.to_owned() };
        self.write(&self.unit, "", &(main + &self.supervision()?))?;
        systemd::systemctl(&["daemon-reload"]).await
    }

    /// Precedes [`Self::install`] for a new version, whose first start may be a migration of any length.
    pub(super) fn lift_start_timeout(&self) -> Result<()> {
        // These are the default dependencies, except that multi-user.target does not wait for the start.
        let text = "# Written by `kenger deploy`, and deleted once the version is healthy.
[Unit]
DefaultDependencies=no
Requires=sysinit.target
After=sysinit.target basic.target
Conflicts=shutdown.target
Before=shutdown.target

[Service]
TimeoutStartSec=infinity
";
        Layout::System.write(&self.unit.first_start_file(), text, Access::Everyone)
    }

    fn install_variables(&self) -> Result<()> {
        environment::install(&self.unit.environment_file(), &self.variables)?;

        let path = self.unit.pinned_environment_file();
        let pinned = self.pinned_variables();
        if pinned.is_empty() && !path.exists() { Ok(()) } else { environment::install(&path, &pinned) }
    }

    pub(super) async fn install_spare(&self) -> Result<()> {
        self.unit.ports().claim(2)?;
        self.write(&self.unit.spare(), "CollectMode=inactive-or-failed\n", &self.server()?)?;
        systemd::systemctl(&["daemon-reload"]).await
    }

    fn write(&self, unit: &Unit, unit_settings: &str, service_settings: &str) -> Result<()> {
        let namespace = &unit.namespace;
        let text = format!(
            "\
# Written by `kenger deploy`. Put your own settings into /etc/systemd/system/kenger-app-{namespace}@.service.d/.
[Unit]
Description=Kenger application {namespace}
Documentation=man:kenger-deploy(1)
Wants=network-online.target
After=network-online.target nftables.service kenger-member.service kenger-gateway.service
# At a shutdown, requests and jobs finish before a local database stops.
After=postgresql.service mariadb.service mysql.service redis-server.service
StartLimitIntervalSec=0
# The unit stays enabled when the package is removed.
ConditionFileIsExecutable={kenger}
{unit_settings}
[Service]
{service_settings}# Only the main process gets the stop signal, so that requests and jobs can finish.
KillMode=mixed
# A server replaces a worker that the kernel has killed.
OOMPolicy=continue

{sandbox}
[Install]
WantedBy=multi-user.target
",
            kenger = systemd::program()?.to_string_lossy().replace('%', "%%"),
            sandbox = self.sandbox(),
        );
        Layout::System.write(&unit.file(), &text, Access::Everyone)
    }

    /// Returns the start of a `kenger run` command.
    fn supervisor(&self, options: impl IntoIterator<Item = String>) -> Result<String> {
        let Unit { namespace, version, .. } = &self.unit;
        let options =
            [format!("--namespace={namespace}"), format!("--version={version}")].into_iter().chain(options);
        let options = options.map(quote_argument).collect::<Vec<_>>().join(" ");
        Ok(format!(
            "{} run {options} --members-file=%C/{}/members",
            quote(systemd::program()?),
            names::user(namespace)
        ))
    }

    fn server(&self) -> Result<String> {
        let namespace = &self.unit.namespace;
        let options = self.invocation.health_path.iter().map(|path| format!("--health-path={path}"));
        let keeps_assets = self.keeps_assets() && !self.lifecycle.stop_first;
        let options = options.chain(keeps_assets.then(|| "--keep-assets".to_owned()));

        Ok(format!(
            r"Type=notify
ExecStartPre=-+{NFT} --file {firewall}
ExecStart={supervisor} \
    --port=auto --host-file={address} \
    --notify --exit-when-lost --lost-exit-code={LOST} --drain-max={drain}s --hang-timeout={hang}s \
    -- {command}
ExecReload=/bin/kill -HUP $MAINPID
SuccessExitStatus={LOST} 143
TimeoutStartSec={start}
SyslogIdentifier={namespace}
{earlier}",
            earlier = self.earlier_directories(),
            firewall = Layout::System.firewall().display(),
            supervisor = self.supervisor(options)?,
            address = Layout::System.address().display(),
            drain = self.lifecycle.drain_timeout().as_secs(),
            hang = self.lifecycle.hang_timeout().as_secs(),
            command = self.command_line(self.pinned().words()),
            start = self.lifecycle.start_timeout().max(UNIT_START_TIMEOUT_MIN).as_secs(),
        ))
    }

    /// Shows `kenger files` the directories of the versions that have served.
    fn earlier_directories(&self) -> String {
        let paths = &self.invocation.assets_from;
        if paths.is_empty() || !self.keeps_assets() {
            return String::new();
        }

        let directories: Vec<_> = paths.iter().map(|path| path.to_string_lossy()).collect();
        let hidden = paths.iter().filter_map(|path| escaped_if_hidden(path));
        let mounts: String = hidden.map(|path| format!("BindReadOnlyPaths=\"-{path}\"\n")).collect();
        format!("{mounts}Environment={}\n", quote(format!("{EARLIER_VARIABLE}={}", directories.join("\n"))))
    }

    fn supervision(&self) -> Result<String> {
        // Not by `Wants=` and `After=`: the restart of a crashed server would wait for a worker's job.
        let names = self.lifecycle.workers.keys();
        let mut workers: String = names.map(|name| format!(" {}", self.unit.worker(name))).collect();
        if !workers.is_empty() {
            workers = format!("ExecStartPost=-+{SYSTEMCTL} --no-block start{workers}\n");
        }

        let namespace = &self.unit.namespace;
        let first_start = self.unit.first_start_file();
        Ok(format!(
            r#"{workers}# A version is restarted, also after a reboot, from when it first serves until it loses a rollout.
ExecStartPost=+/bin/sh -c 'if [ -e {file} ]; then /bin/rm {file}; /bin/rmdir --ignore-fail-on-non-empty {directory}; \
    else {SYSTEMCTL} --quiet is-enabled %n && exit; fi; {SYSTEMCTL} --quiet enable %n'
ExecStopPost=+/bin/sh -c '[ "$$EXIT_STATUS" != {LOST} ] || {SYSTEMCTL} --quiet disable %n'
ExecStopPost=+/bin/sh -c '{SYSTEMCTL} --quiet is-enabled %n || {SYSTEMCTL} --no-block stop %n'
{resumption}"#,
            file = first_start.display(),
            directory = first_start.parent().unwrap_or(&first_start).display(),
            resumption = resumption_hook(namespace)?,
        ))
    }

    fn worker(&self, name: &str, command: &str) -> Result<String> {
        let drain = self.lifecycle.drain_timeout();
        let namespace = &self.unit.namespace;
        let turn = format!(
            "RuntimeDirectory={}\nRuntimeDirectoryMode=0700\nRuntimeDirectoryPreserve=yes\nEnvironment={}={}:{}\n",
            names::user(namespace),
            turn::VARIABLE,
            self.invocation.rank,
            names::turn_file(namespace, name).display()
        );

        Ok(format!(
            "{turn}ExecStart={} -- {}\nRestart=always\nRestartSec=3\nSuccessExitStatus=143\nTimeoutStopSec={}\nSyslogIdentifier={namespace}-{name}\n{}",
            self.supervisor([format!("--worker={name}"), format!("--drain={}s", drain.as_secs())])?,
            // Otherwise `worker | tee log` would never count as crashed.
            self.command_line([SHELL, "-o", "pipefail", "-c", command].map(OsString::from)),
            (drain + STOP_MARGIN).as_secs(),
            resumption_hook(namespace)?,
        ))
    }

    fn command_line(&self, command: impl IntoIterator<Item = OsString>) -> String {
        env_command(&self.variables) + &command.into_iter().map(quote_argument).collect::<Vec<_>>().join(" ")
    }

    /// Returns the settings that all processes of the version share.
    pub(super) fn sandbox(&self) -> String {
        let mut path = OsString::from("PATH=");
        path.push(&self.pinned().invocation.search_path);
        let pinned = match self.pinned_variables().is_empty() {
            true => String::new(),
            false => format!("EnvironmentFile={}\n", self.unit.pinned_environment_file().display()),
        };

        format!(
            "\
User={user}
SupplementaryGroups={home}
WorkingDirectory={directory}
StateDirectory={home}
StateDirectoryMode=0700
CacheDirectory={home}
Environment=KENGER_TOKEN_FILE={token}
# By default, gunicorn and uvicorn believe X-Forwarded-Proto only from 127.0.0.1, and not from other machines' gateways.
Environment=FORWARDED_ALLOW_IPS=*
# Python would keep what a program prints in a buffer, and lose it at SIGTERM.
Environment=PYTHONUNBUFFERED=1
Environment={endpoints}
Environment={path}
EnvironmentFile={variables}
{pinned}CapabilityBoundingSet=
NoNewPrivileges=yes
ProtectSystem=full
ProtectControlGroups=yes
ProtectKernelTunables=yes
PrivateTmp=yes
RestrictSUIDSGID=yes
{mounts}",
            user = self.user(),
            home = names::user(&self.unit.namespace),
            directory = self.directory.to_string_lossy().replace('%', "%%"),
            token = Layout::System.app_token(&self.unit.namespace).display(),
            endpoints = quote(format!("KENGER_ENDPOINTS={}", self.endpoints.join(","))),
            path = quote(path),
            variables = self.unit.environment_file().display(),
            mounts = self.mounts(),
        )
    }

    /// Hides the home directories from the namespace's user, except for the application's own files in them.
    fn mounts(&self) -> String {
        let mut text = String::new();
        if self.invocation.user.is_none() {
            text.push_str("TemporaryFileSystem=/root:ro /home:ro\n");
        }

        let program = self.invocation.program.as_deref();
        let virtual_environment = program
            .and_then(|program| program.ancestors().nth(2))
            .filter(|root| root.join("pyvenv.cfg").exists());
        let program = virtual_environment.or(program).filter(|path| !path.starts_with(&self.directory));
        for path in [&*self.directory].into_iter().chain(program).filter_map(escaped_if_hidden) {
            text.push_str(&format!("BindPaths=\"{path}\"\n"));
        }
        text
    }
}

/// Returns the arguments of `systemd-run` for a [resumption](super::resumption). It gets neither the application's variables nor its
/// drop-ins.
fn resumption(namespace: &NamespaceName) -> Result<Vec<String>> {
    let unit = format!("--unit=kenger-resume-{namespace}");
    // The registry may be unreachable when the version recovers.
    let retry = format!("--property=RestartForceExitStatus={}", exit::UNAVAILABLE);
    let program = systemd::program()?;
    let words = [
        "--quiet",
        "--collect",
        "--no-block",
        &retry,
        "--property=RestartSec=10",
        &unit,
        &program.to_string_lossy(),
        "app",
        "resume",
        "--",
        namespace.as_str(),
    ];
    Ok(words.map(str::to_owned).into())
}

fn resumption_hook(namespace: &NamespaceName) -> Result<String> {
    Ok(format!(
        r#"# A deployment continues if its version becomes healthy after the command has ended.
ExecStartPost=-+/bin/sh -c '[ ! -e {paused} ] || exec "$$@"' sh {SYSTEMD_RUN} {arguments}
"#,
        paused = Paused::file(namespace).display(),
        arguments = Vec::from_iter(resumption(namespace)?.iter().map(quote_argument)).join(" "),
    ))
}

pub(super) async fn start_resumption(namespace: &NamespaceName) -> Result<()> {
    let arguments = resumption(namespace)?;
    systemd::run(SYSTEMD_RUN, &Vec::from_iter(arguments.iter().map(String::as_str))).await.map(drop)
}

fn escaped_if_hidden(path: &Path) -> Option<String> {
    let is_hidden =
        HIDDEN_DIRECTORIES.iter().any(|hidden| path.starts_with(hidden) && path != Path::new(hidden));
    is_hidden.then(|| path.to_string_lossy().replace('%', "%%").replace('"', "\\\""))
}

/// Returns what precedes an application's program in a unit, to give it the variables that affect the loader.
pub(super) fn env_command(variables: &[Variable]) -> String {
    let option = environment::renaming_option(variables);
    option.map(|option| format!("{ENV} {} ", quote_argument(option))).unwrap_or_default()
}
