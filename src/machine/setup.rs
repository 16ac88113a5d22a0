//! The steps that `init` and `join` share. Each creates what is missing and keeps what exists, so a command can be repeated.

use std::fs::{self, Permissions};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use kenger_cluster::Env;
use kenger_deploy::machine::layout::{Access, Layout, Service, failed};
use kenger_deploy::machine::network::{self, CLOSED, Ports};
use kenger_deploy::machine::settings_file::SettingsFile;
use kenger_deploy::machine::systemd;
use kenger_deploy::process::terminal::say;
use kenger_deploy::{CommandError, Result, eventually};
use kenger_sdk::Client;
use kenger_types::text::shell_word;
use nix::unistd::User;

use super::foreground::{self, Children};
use super::{firewall, secret, services};
use crate::dev::healthcheck::is_healthy;

/// The time in which a started service must become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Debug, Args)]
#[command(next_help_heading = "Machine")]
pub(crate) struct MachineArgs {
    /// Run member and gateway in this terminal instead of installing units; needs neither systemd nor root
    #[arg(long)]
    foreground: bool,
    /// Directory for the settings and data of --foreground [default: ~/.local/state/kenger]
    #[arg(long, value_name = "DIR", requires = "foreground")]
    dir: Option<PathBuf>,
    /// Address for HTTP [default: :80, or :8080 without root]
    #[arg(long, value_name = "ADDRESS", value_parser = listener)]
    http: Option<Listener>,
    /// Address for HTTPS [default: :443, or :8443 without root, once there are certificates]
    #[arg(long, value_name = "ADDRESS", value_parser = listener)]
    https: Option<Listener>,
    /// Port of the member's API. The peer port is PORT + 1, and the gateway's admin port is PORT + 3081
    #[arg(long, value_name = "PORT", default_value_t = Ports::DEFAULT_BASE)]
    #[arg(value_parser = clap::value_parser!(u16).range(1024..=Ports::MAX_BASE))]
    port_base: u16,
}

#[derive(Debug, Clone)]
struct Listener {
    /// As the gateway's settings have it.
    text: String,
    address: SocketAddr,
}

fn listener(text: &str) -> Result<Listener, String> {
    let text = kenger_types::parse::trim(text);
    let text = if text.contains(':') { text.to_owned() } else { format!(":{text}") };
    let full = if text.starts_with(':') { format!("0.0.0.0{text}") } else { text.clone() };
    Ok(Listener { address: kenger_types::parse::socket_address(&full)?, text })
}

impl MachineArgs {
    pub(super) fn layout(&self) -> Result<Layout> {
        if self.foreground { Layout::foreground(self.dir.as_deref()) } else { Ok(Layout::System) }
    }

    /// Runs `steps`, and in the foreground mode the services after them.
    pub(super) async fn set_up(&self, steps: impl AsyncFnOnce(&Setup<'_>) -> Result<()>) -> Result<()> {
        let layout = self.layout()?;
        if !self.foreground {
            systemd::require("add --foreground to run the same setup in this terminal")?;
            systemd::program()?;
        }
        let _lock = layout.lock("setup")?;

        if !self.foreground {
            return steps(&Setup { args: self, layout: &layout, children: None }).await;
        }
        let steps = async |children: &Children| {
            steps(&Setup { args: self, layout: &layout, children: Some(children) }).await
        };
        foreground::run(&layout, steps).await
    }

    fn listener(&self, scheme: &str) -> Result<Listener> {
        let is_root = nix::unistd::geteuid().is_root();
        let (given, default) = match scheme {
            "http" => (&self.http, if is_root { ":80" } else { ":8080" }),
            _ => (&self.https, if is_root { ":443" } else { ":8443" }),
        };
        given.clone().map_or_else(|| listener(default).map_err(CommandError::Usage), Ok)
    }
}

pub(super) struct Setup<'a> {
    args: &'a MachineArgs,
    pub(super) layout: &'a Layout,
    /// `None` under systemd.
    children: Option<&'a Children>,
}

impl Setup<'_> {
    /// Returns the ports of the member, or those that a new one gets.
    pub(super) fn ports(&self) -> Result<Ports> {
        let member = SettingsFile::open(self.layout, Service::Member)?;
        Ok(if member.is_new() { Ports { api: self.args.port_base } } else { member.ports() })
    }

    pub(super) fn local_endpoint(&self) -> Result<String> {
        Ok(SocketAddr::new(CLOSED, self.ports()?.api).to_string())
    }

    /// Fails if a new member could not start, or would take over another one's data.
    pub(super) fn check_member(&self) -> Result<()> {
        if self.layout.has(Service::Member) {
            return Ok(());
        }

        let data = self.layout.data(Service::Member);
        if fs::read_dir(&data).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(CommandError::Conflict(format!(
                "{} has the data of a member whose settings are not in {}; restore that file, or move the data away",
                data.display(),
                self.layout.settings(Service::Member).display()
            )));
        }

        let ports = self.ports()?;
        [ports.api, ports.peer()]
            .into_iter()
            .try_for_each(|port| network::check_free(SocketAddr::new(CLOSED, port), "--port-base"))
    }

    /// Fails if the gateway could not listen on a new address.
    pub(super) fn check_gateway(&self, has_certificates: bool) -> Result<()> {
        let file = SettingsFile::open(self.layout, Service::Gateway)?;
        if file.is_new() {
            network::check_free(SocketAddr::new(CLOSED, self.ports()?.admin()), "--port-base")?;
        }

        for (scheme, listener) in self.new_listeners(&file, has_certificates)? {
            // The running gateway may have this port, with another address.
            let port = format!(":{}", listener.address.port());
            if file.get(scheme).is_none_or(|old| !old.ends_with(&port)) {
                network::check_free(listener.address, &format!("--{scheme}"))?;
            }
        }
        Ok(())
    }

    /// With an HTTPS listener, the gateway redirects to it. So there is none by default until there are certificates.
    fn new_listeners(
        &self,
        file: &SettingsFile,
        has_certificates: bool,
    ) -> Result<Vec<(&'static str, Listener)>> {
        let wanted = [
            ("http", self.args.http.is_some() || file.is_new()),
            ("https", self.args.https.is_some() || (has_certificates && !file.has("https"))),
        ];
        let wanted = wanted.into_iter().filter(|(_, is_wanted)| *is_wanted);
        wanted.map(|(scheme, _)| Ok((scheme, self.args.listener(scheme)?))).collect()
    }

    /// Creates the user and the unit of a service. Its files need the user.
    pub(super) async fn install(&self, service: Service) -> Result<()> {
        match self.children {
            Some(_) => create_private_directory(&self.layout.data(service), None),
            None => services::install(service).await,
        }
    }

    /// Writes the settings and secrets of a new member. It founds a cluster unless `join` names one.
    pub(super) fn configure_member(&self, address: IpAddr, join: &[String]) -> Result<()> {
        let layout = self.layout;
        let mut file = SettingsFile::open(layout, Service::Member)?;
        // Also for a member that is invited again: with an empty directory, it needs a member that still exists.
        if !join.is_empty() && !file.has("members") && !file.has("member_id") {
            file.extend_list("join", join.iter().map(|member| format!("https://{member}")));
        }
        if !file.is_new() {
            return file.save(layout).map(drop);
        }

        for path in [layout.peer_secret(), layout.token(Service::Member)] {
            // An operator may have put a saved secret there, with any owner and mode.
            let secret = match path.exists() {
                true => kenger_types::parse::read_text(&path)?,
                false => format!("{}\n", secret::generate()),
            };
            layout.write(&path, &secret, Access::Service(Service::Member))?;
        }
        create_private_directory(&layout.backups(), layout.is_system().then_some(Service::Member.user()))?;

        file.listen_at(address, self.ports()?);
        file.set_path("data_dir", &layout.data(Service::Member));
        file.set_path("backup_dir", &layout.backups());
        file.set_path("peer_secret_file", &layout.peer_secret());
        file.set_path("token_file", &layout.token(Service::Member));
        file.set("invite_members", true);
        file.save(layout).map(drop)
    }

    /// Starts the member, and returns a client with its own admin token once it votes in a cluster that has a leader.
    pub(super) async fn start_member(&self) -> Result<Client> {
        let started = self.start(Service::Member, false).await?;
        let builder = Client::builder().endpoints([self.local_endpoint()?]);
        let builder = builder.token_file(self.layout.token(Service::Member));
        let builder = builder.pin_file(self.layout.data(Service::Member).join(kenger_cluster::PIN_FILE));

        let voting = eventually(READY_TIMEOUT, async || {
            let client = builder.clone().build()?;
            client.readyz(client.preferred()).await?;
            let status = client.cluster_status().await?.data;
            match status.members.iter().any(|member| member.id == status.member_id && member.voter) {
                true => Ok(client),
                false => Err(CommandError::Unavailable("it does not vote yet".to_owned())),
            }
        });
        self.explain(Service::Member, started, voting.await).await
    }

    /// Writes the gateway's settings, and returns whether they have changed.
    pub(super) fn configure_gateway(&self, endpoints: &[String], has_certificates: bool) -> Result<bool> {
        let mut file = SettingsFile::open(self.layout, Service::Gateway)?;
        for (scheme, listener) in self.new_listeners(&file, has_certificates)? {
            file.set(scheme, listener.text);
        }
        file.extend_list("registry", endpoints.iter().cloned());

        if file.is_new() {
            let data = self.layout.data(Service::Gateway);
            let admin = self.ports()?.admin();
            file.set("admin", SocketAddr::new(CLOSED, admin).to_string());
            // Machines from one image have the same host name, and the registry would take their gateways for one.
            file.set(
                "name",
                format!(
                    "{}-{:04x}",
                    kenger_deploy::process::env::host_name(),
                    Env::system().random_u128() & 0xffff
                ),
            );
            // Applications believe the whole of X-Forwarded-For, so no part of it may come from a client.
            file.set("forwarded", "replace");
            file.set_path("members_file", &data.join("members"));
            file.set_path("token_file", &self.layout.token(Service::Gateway));
            file.set_path("cache_file", &data.join("gateway.cache"));
            file.set_path("access_log", &self.layout.access_log());
            file.set("access_log_rotate_size", "50MiB");
        }
        file.save(self.layout)
    }

    pub(super) async fn start_gateway(&self, has_changed: bool) -> Result<()> {
        let started = self.start(Service::Gateway, has_changed).await?;
        let file = SettingsFile::open(self.layout, Service::Gateway)?;
        let Some(admin) = file.get("admin") else { return Ok(()) };

        let ready =
            eventually(READY_TIMEOUT, async || match is_healthy(&format!("http://{admin}/readyz")).await {
                true => Ok(()),
                false => Err(CommandError::Unavailable("it has not reached the registry".to_owned())),
            });
        self.explain(Service::Gateway, started, ready.await).await
    }

    /// Starts a service unless it runs, and returns the time for [`Self::explain`].
    async fn start(&self, service: Service, reloads: bool) -> Result<u64> {
        let now = kenger_deploy::process::env::unix_seconds();
        if let Some(children) = self.children {
            children.start(service);
            return Ok(now);
        }

        let unit = systemd::unit(service);
        systemd::systemctl(&["enable", &unit]).await?;
        let started = systemd::systemctl(&[if reloads { "reload-or-restart" } else { "start" }, &unit]).await;
        self.explain(service, now, started.map(|()| now)).await
    }

    /// Adds the service's log to the error of its start.
    async fn explain<T>(&self, service: Service, since: u64, result: Result<T>) -> Result<T> {
        let Err(cause) = result else { return result };
        let log = match self.children {
            Some(_) => String::new(),
            None => systemd::log_tail(&systemd::unit(service), since).await,
        };
        Err(CommandError::Unavailable(format!(
            "the {} is not ready: {}{log}\nRun this command again once the cause is fixed.",
            service.name(),
            cause.describe().0
        )))
    }

    /// Records where other machines reach this one, and closes its ports at all other addresses.
    pub(super) async fn set_address(&self, address: IpAddr, has_member: bool) -> Result<()> {
        firewall::apply(self.layout, address, has_member.then_some(self.ports()?)).await?;
        network::set_address(self.layout, address)
    }

    /// Prints what runs on this machine.
    pub(super) fn describe(&self) -> Result<()> {
        let row = |label: &str, text: &str| say(&format!("  {label:<11}{text}"));
        let path = |path: PathBuf| shell_word(&path.to_string_lossy());

        if self.layout.has(Service::Gateway) {
            let file = SettingsFile::open(self.layout, Service::Gateway)?;
            let listeners =
                ["http", "https"].map(|scheme| Some(format!("{scheme} on {}", file.get(scheme)?)));
            row("gateway", &listeners.into_iter().flatten().collect::<Vec<_>>().join(", "));
            if let Some(log) = file.get("access_log") {
                row("access log", log);
            }
        }
        if self.layout.has(Service::Member) {
            let port = self.ports()?.api;
            let endpoint = self.local_endpoint()?;
            row("dashboard", &format!("http://{endpoint}/"));
            row(
                "",
                &format!(
                    "from your computer: ssh -L {port}:{endpoint} {}",
                    kenger_deploy::process::env::host_name()
                ),
            );
            row("", &format!("log in with the token in {}", path(self.layout.admin_token())));
            row("backups", &format!("daily in {}", path(self.layout.backups())));
            row(
                "",
                &format!("keep a copy of {} elsewhere: a restore needs it", path(self.layout.peer_secret())),
            );
        }
        row("settings", &path(self.layout.contexts().with_file_name("")));
        Ok(())
    }
}

fn create_private_directory(path: &Path, owner: Option<&str>) -> Result<()> {
    let create = || {
        fs::create_dir_all(path)?;
        fs::set_permissions(path, Permissions::from_mode(0o700))?;
        match owner.map(User::from_name).transpose()?.flatten() {
            Some(user) => chown(path, Some(user.uid.as_raw()), Some(user.gid.as_raw())),
            None => Ok(()),
        }
    };
    create().map_err(failed(path))
}
