//! `kenger restore` without a member's settings: sets this machine up as `init` does, with the state of a backup.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use kenger_api::restore::has_token;
use kenger_cluster::backup::BackupFile;
use kenger_cluster::state::State;
use kenger_cluster::{Env, PeerSecret, app_settings, certificates};
use kenger_deploy::machine::layout::{Access, Layout, Service};
use kenger_deploy::machine::network::{self, AUTO_PORTS, CLOSED};
use kenger_deploy::machine::settings_file::SettingsFile;
use kenger_deploy::machine::systemd;
use kenger_deploy::process::terminal::{confirm, say, warn};
use kenger_deploy::units::recovery::Recovery;
use kenger_deploy::{CommandError, Result};
use kenger_sdk::{Client, NodeQuery};
use kenger_types::api::NodeDelete;
use kenger_types::inventory::DeployCommands;
use kenger_types::{ClusterId, Share, Timestamp, parse};

use super::owner::DirectoryOwner;
use super::restore_plan::{AS_OF_BACKUP, Plan, TokenChoice};
pub(crate) use super::setup::MachineArgs;
use super::setup::Setup;
use super::{init, secret};
use crate::settings::{self, Arguments};

const GATEWAY_TIMEOUT: Duration = Duration::from_secs(10);
const NOT_IN_BACKUP: &str = "
The backup does not contain:
  - the applications' files and system packages
  - their data: /var/lib/kenger-app-NAMESPACE, and databases
  - earlier versions for rollbacks, logs, systemd drop-ins, and your edits in /etc/kenger";

pub(crate) struct Restore<'a> {
    pub(crate) file: &'a Path,
    pub(crate) backup: &'a BackupFile,
    /// A file whose secret unseals the backup.
    pub(crate) secret: Option<&'a Path>,
    pub(crate) tokens: TokenChoice,
    pub(crate) yes: bool,
}

impl Restore<'_> {
    pub(crate) async fn run(&self, machine: &MachineArgs) -> Result<()> {
        machine.set_up(async |setup| self.restore(setup).await).await
    }

    /// Shows what [`Restore::run`] would do. Needs neither systemd nor root, so that a backup can be checked on any machine.
    pub(crate) async fn dry_run(&self, machine: &MachineArgs) -> Result<()> {
        let plan = self.preview(&machine.layout()?).await?;
        say(&plan.text());
        describe_applications(self.backup.state(), None);
        plan.obstacle().map_or(Ok(()), |why| Err(CommandError::Usage(why)))
    }

    /// Compares the backup with this machine's member, without stopping it.
    async fn preview(&self, layout: &Layout) -> Result<Plan> {
        let file = layout.settings(Service::Member).to_string_lossy().into_owned();
        let Ok(loaded) = Arguments::<settings::Member>::from_file(file).load() else {
            if layout.has(Service::Member) {
                warn(
                    "cannot read the member's settings, so its data directory is not compared with the backup",
                );
            }
            return Ok(Plan::of_state(self.backup.state(), AS_OF_BACKUP));
        };

        let config = loaded.config.member;
        let _owner = DirectoryOwner::assume(&config.data_dir)?;
        let plan = Plan::preview(self.backup, &config, self.tokens).await;
        plan.map_err(|error| CommandError::Usage(error.to_string()))
    }

    async fn restore(&self, setup: &Setup<'_>) -> Result<()> {
        let layout = setup.layout;
        let state = self.backup.state();
        let now = Timestamp::from_unix_ms(Env::system().unix_ms());
        let has_certificates = certificates::acme_status(state).enabled
            || !certificates::list(state, &[], now).certificates.is_empty();

        let is_new = !layout.has(Service::Member);
        if is_new && self.secret.is_none() {
            let message = "add --secret with a copy of the lost server's /etc/kenger/peer-secret, or --config with a \
                           member's settings. If the secret is lost, run `kenger init` first";
            return Err(CommandError::Usage(message.to_owned()));
        }
        // Before the question, and before the member stops. The restore itself shows its plan again.
        if !is_new {
            let plan = self.preview(layout).await?;
            if !self.yes || plan.obstacle().is_some() {
                say(&plan.text());
            }
            if let Some(why) = plan.obstacle() {
                return Err(CommandError::Usage(why));
            }
        }
        if !is_new || layout.context()?.is_some() {
            let written_at = Timestamp::from_unix_ms(self.backup.written_at_ms());
            confirm(&format!("replace this machine's cluster by the backup of {written_at}"), self.yes)?;
        }

        init::prepare(setup, has_certificates).await?;
        self.replace_state(layout).await?;
        let admin = init::start_cluster(setup).await?;
        delete_lost_nodes(layout, &admin).await?;
        init::start_gateway(setup, has_certificates).await?;
        // The backup names only its own cluster. Without the data directory, only the gateway knows a later one.
        let own = admin.cluster_status().await?.data.cluster_id;
        if let Some(followed) = cluster_of_gateway(layout).await.filter(|followed| Some(*followed) != own) {
            admin.cluster_replaces(followed).await?;
        }

        say("\nKenger is running with the state of the backup.\n");
        setup.describe()?;
        let member = secret::member_with(&layout.peer_secret()).ok().filter(|_| layout.is_system());
        describe_applications(state, member.as_ref().map(|member| &member.peer_secret));
        if is_new {
            describe_retirement(layout, &admin, state).await?;
        }
        Ok(())
    }

    async fn replace_state(&self, layout: &Layout) -> Result<()> {
        if layout.is_system() {
            systemd::systemctl(&["stop", &systemd::unit(Service::Member)]).await?;
        }
        // This member founds the new cluster.
        let mut settings = SettingsFile::open(layout, Service::Member)?;
        settings.remove("join");
        if let Some(secret) = self.secret {
            install_secret(layout, &parse::read_text(secret)?)?;
            settings.set_path("peer_secret_file", &layout.peer_secret());
        }
        settings.save(layout)?;

        // In another process, because it takes the identity of the directory's owner.
        let config = format!("--config={}", layout.settings(Service::Member).display());
        let file = self.file.to_string_lossy();
        let mut arguments = vec!["restore", "--yes", &config];
        arguments.extend(self.tokens.flag());
        arguments.extend(["--", &file]);
        let output =
            systemd::run(&systemd::own_path()?.to_string_lossy(), &arguments).await.map_err(|error| {
                let remedy =
                    "The member is stopped. Run this command again, or `kenger init` to start it as it was.";
                CommandError::Other(format!("{}\n{remedy}", error.describe().0))
            })?;
        // The last paragraph asks the operator to start the member.
        say(output.rsplit_once("\n\n").map_or(&output, |(summary, _)| summary));
        Ok(())
    }
}

/// Keeps the secret of a cluster that has run here, because its data and backups need it.
fn install_secret(layout: &Layout, secret: &str) -> Result<()> {
    let path = layout.peer_secret();
    if let Ok(old) = parse::read_text(&path)
        && old.trim() != secret.trim()
        && layout.context()?.is_some()
    {
        let copy = path.with_extension(format!("replaced-{}", kenger_deploy::process::env::unix_seconds()));
        layout.write(&copy, &old, Access::Owner)?;
        say(&format!("The earlier peer secret is in {}.\n", copy.display()));
    }
    layout.write(&path, secret, Access::Service(Service::Member))
}

async fn cluster_of_gateway(layout: &Layout) -> Option<ClusterId> {
    let url = format!("http://{}/config", SettingsFile::open(layout, Service::Gateway).ok()?.get("admin")?);
    let client = kenger_deploy::process::http::plaintext_client().timeout(GATEWAY_TIMEOUT).build().ok()?;
    let body = client.get(url).send().await.ok()?.bytes().await.ok()?;
    serde_json::from_slice::<serde_json::Value>(&body).ok()?["cluster_id"].as_str()?.parse().ok()
}

/// Until they expire, the backup's nodes would count as serving, and another application could get their ports and requests.
async fn delete_lost_nodes(layout: &Layout, admin: &Client) -> Result<()> {
    let own = [CLOSED, network::address(layout)];
    for node in admin.nodes(&NodeQuery::default()).await?.data {
        if let Some(address) = node.host.address().filter(|address| own.contains(address))
            && AUTO_PORTS.contains(&node.port.get())
            && !node.is_static
            && kenger_net::connect_to((address, node.port.get()).into()).await.is_err()
        {
            admin.delete_node(&NodeDelete { id: Some(node.id), ..NodeDelete::default() }).await?;
        }
    }
    Ok(())
}

/// Prints the commands that end the access of the backup's machines.
async fn describe_retirement(layout: &Layout, admin: &Client, state: &State) -> Result<()> {
    let own = [CLOSED, network::address(layout)];
    let claims = admin.token_claims().await?.into_iter().filter(|(name, _)| has_token(state, name.as_str()));
    let commands: BTreeSet<_> = claims
        .map(|(name, claim)| match claim.machine.address() {
            Some(address) if !own.contains(&address) => format!("\n  kenger retire {address} --force"),
            // `kenger retire` would take this address for the new server.
            _ => format!("\n  kengerctl token revoke {name}"),
        })
        .collect();

    say(
        "\nPoint your DNS records at this server. The tokens that are listed as `open` above are still valid.",
    );
    if !commands.is_empty() {
        say(&format!("Retire each server that is lost:\n{}", String::from_iter(commands)));
    }
    Ok(())
}

/// Prints the command of each application, and what else the operator must bring. With the secret, restores their settings.
fn describe_applications(state: &State, secret: Option<&PeerSecret>) {
    let mut lines = Vec::new();
    for namespace in state.namespaces() {
        let name = &namespace.name;
        let commands: DeployCommands =
            state.resource(name.as_str()).map(|stored| stored.value).unwrap_or_default();
        let is_deployed = state.nodes_of(namespace.id).any(|node| AUTO_PORTS.contains(&node.port.get()));

        let mut versions = Vec::from_iter(state.versions_in_use(name));
        // The stable version first. One that has lost may still have had a node.
        if let Some(rollout) = namespace.rollouts.last().filter(|rollout| rollout.state.is_active()) {
            versions.sort_by_key(|version| *version != rollout.from);
        } else if let Some(split) = &namespace.split {
            versions.retain(|version| split.shares.of(version.as_str()) > Share::NONE);
        }

        // A restore deletes the lost nodes, and without a split nothing else names their version in the next backup.
        if versions.is_empty() {
            versions.extend(commands.versions.keys().cloned());
        }

        let sealed = secret.and_then(|secret| app_settings(secret.clone(), state, name)).unwrap_or_default();
        let recovery = Recovery { layout: &Layout::System, namespace: name };
        let saved = recovery
            .save(&Vec::from_iter(versions.iter().filter_map(|version| sealed.get_key_value(version))));
        if let Err(error) = &saved {
            warn(&format!("cannot restore the variables of {name}: {}", error.describe().0));
        }

        for version in &versions {
            let Some(command) = commands.versions.get(version) else {
                lines
                    .extend(is_deployed.then(|| format!("# {name} {version}: its command was not recorded")));
                continue;
            };
            lines.push(match sealed.get(version).filter(|_| saved.is_ok()) {
                Some(settings) => recovery.command(version, settings, command),
                None => command.clone(),
            });
        }
    }

    // The deployment of another application creates such a user.
    lines.sort_by_key(|line| line.contains(" --user=kenger-app-"));

    say(NOT_IN_BACKUP);
    if secret.is_some() && lines.iter().any(|line| line.contains(" --env=")) {
        say("  - the values of the variables of `--env NAME`, which takes one from your shell");
    }
    say(&match lines.is_empty() {
        true => "\nNo application of `kenger deploy` was running when the backup was written.".to_owned(),
        false => format!(
            "\nPut these back, and deploy the applications of which no version runs:\n\n  {}",
            lines.join("\n  ")
        ),
    });
}
