//! `kenger retire`: takes a machine out of its cluster. Each step can be repeated.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kenger_deploy::machine::layout::{Layout, Service, failed};
use kenger_deploy::machine::settings_file::SettingsFile;
use kenger_deploy::machine::{network, systemd, token};
use kenger_deploy::process::terminal::{confirm, say, warn};
use kenger_deploy::{CommandError, Result, eventually};
use kenger_sdk::{Client, Error, NodeQuery};
use kenger_types::api::NodeDelete;
use kenger_types::cluster::{MemberRole, MemberStatus, MemberStep};
use kenger_types::gateway::{Gateway, GatewayForget, GatewayStatus};
use kenger_types::reason::code;
use kenger_types::token::TokenName;
use kenger_types::{ErrorCode, GatewayName, Node, NodeStatus};

/// The time for the removal of a member or a gateway, which may include an election.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(crate) struct RetireCommand {
    /// The address of a lost machine; run the command on a member then [default: this machine]
    pub(super) address: Option<IpAddr>,
    /// Retire this machine although it has the last gateway or an application's last node, or another one that still runs
    #[arg(long)]
    pub(super) force: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(super) yes: bool,
}

/// What the cluster has at one address.
struct Parts {
    member: Option<MemberStatus>,
    gateways: Vec<GatewayName>,
    nodes: Vec<Node>,
    /// Only a cluster admin sees them.
    tokens: Vec<TokenName>,
}

pub(crate) fn run(command: &RetireCommand) -> ExitCode {
    kenger_deploy::block_on(retire(command))
}

async fn retire(command: &RetireCommand) -> Result<()> {
    systemd::require("use `kengerctl member remove` and `kengerctl token revoke`")?;
    let layout = Layout::System;
    let context = layout.context()?;
    let context =
        context.ok_or_else(|| CommandError::Usage("this machine belongs to no cluster".to_owned()))?;
    let _lock = layout.lock("setup")?;
    let client = context.client().build()?;

    match command.address.filter(|address| *address != network::address(&layout)) {
        Some(address) => {
            retire_lost(command, &client, address, "run `kenger retire` there, so that no request fails")
                .await
        }
        None => retire_this(command, &layout, &client).await,
    }
}

/// `remedy` applies to a machine that still runs.
pub(super) async fn retire_lost(
    command: &RetireCommand,
    client: &Client,
    address: IpAddr,
    remedy: &str,
) -> Result<()> {
    // Fails unless this machine may revoke the tokens of others.
    client.token_claims().await?;
    let parts = Parts::read(client, address).await?;
    if parts.member.is_none() && parts.nodes.is_empty() && parts.tokens.is_empty() {
        return Err(CommandError::NotFound(format!("the cluster has no member, node or token at {address}")));
    }

    let is_running = parts.member.as_ref().is_some_and(responds)
        || parts.nodes.iter().any(|node| node.status == NodeStatus::Online)
        || client
            .gateways()
            .await?
            .iter()
            .any(|gateway| parts.gateways.contains(&gateway.name) && reports(gateway));
    if is_running && !command.force {
        return Err(CommandError::Conflict(format!(
            "{address} still runs, or has only just stopped; {remedy}, or add --force"
        )));
    }

    parts.print();
    confirm(&format!("remove these parts of {address}"), command.yes)?;
    parts.remove(client).await?;
    parts.revoke_tokens(client).await?;
    parts.forget_gateways(client).await?;

    if parts.tokens.is_empty() {
        warn(
            "this machine has claimed no tokens; look for its host name in `kengerctl token list` and `gateway list`",
        );
    }
    say(&format!("{address} is retired."));
    Ok(())
}

async fn retire_this(command: &RetireCommand, layout: &Layout, client: &Client) -> Result<()> {
    let address = network::address(layout);
    let action = "stop this machine's services, revoke its tokens, and delete its settings and its copy of the cluster's data";
    let has_member = systemd::systemctl(&["is-active", &systemd::unit(Service::Member)]).await.is_ok();
    let members = match client.cluster_status().await {
        // It was retired from another machine, or this command was interrupted.
        Err(error) if !has_member && error.reason().is_some_and(|reason| reason.has(code::token_revoked)) => {
            warn(&format!(
                "{error}; `kenger retire {address}` on a member removes what the cluster still has"
            ));
            confirm(action, command.yes)?;
            stop_serving().await?;
            token::send_claims(layout, client, true).await?;
            return clean_up(layout).await;
        }
        status => status?.data.members,
    };

    token::send_claims(layout, client, false).await?;
    let parts = Parts::read(client, address).await?;
    let others: Vec<_> = members.into_iter().filter(|member| !is_at(member, address)).collect();
    check_quorum(&others)?;
    if has_member && parts.member.is_none() {
        let message =
            format!("this machine's member is not listed at {address}; run `kengerctl member remove` first");
        return Err(CommandError::Conflict(message));
    }
    if !command.force {
        check_dispensable(layout, client, &parts).await?;
    }
    parts.print();
    confirm(action, command.yes)?;

    // From here on, also in a repeated command, only the other members respond.
    layout.save_context(others.into_iter().map(|member| member.api).collect())?;
    let client = layout.context()?.unwrap_or_default().client().build()?;
    stop_serving().await?;
    parts.remove(&client).await?;
    // A new leader may not have heard that the gateway has stopped.
    parts.forget_gateways(&client).await?;

    // A cluster admin also revokes the tokens that a later invitation has replaced. On other machines, each token revokes itself.
    // Never both, because members report each use of a revoked token.
    if parts.tokens.is_empty() {
        token::send_claims(layout, &client, true).await?;
    } else {
        parts.revoke_tokens(&client).await?;
    }
    clean_up(layout).await
}

fn check_quorum(remaining: &[MemberStatus]) -> Result<()> {
    let voters = || remaining.iter().filter(|member| member.voter);
    let message = match voters().count() {
        0 => "this machine has the only member; add another one with `kenger invite` first",
        all if voters().filter(|member| responds(member)).count() > all / 2 => return Ok(()),
        _ => "the other members would have no quorum; first start those that are down, or retire them",
    };
    Err(CommandError::Conflict(message.to_owned()))
}

async fn check_dispensable(layout: &Layout, client: &Client, parts: &Parts) -> Result<()> {
    let serves = |node: &&Node| node.status == NodeStatus::Online && !node.held && node.weight.get() > 0;
    let all = client.nodes(&NodeQuery::default()).await?.data;
    let is_last =
        |own: &&Node| !all.iter().filter(serves).any(|node| node.ns == own.ns && node.host != own.host);
    let mut last: Vec<_> = parts
        .nodes
        .iter()
        .filter(serves)
        .filter(is_last)
        .map(|node| format!("node of {}", node.ns))
        .collect();

    if let Some(own) = SettingsFile::open(layout, Service::Gateway)?.get("name")
        && !client.gateways().await?.iter().any(|gateway| gateway.name.as_str() != own && reports(gateway))
    {
        last.push("gateway".to_owned());
    }
    match last.is_empty() {
        true => Ok(()),
        false => Err(CommandError::Conflict(format!(
            "this machine has the last {}; add one on another machine first, or use --force",
            last.join(" and the last ")
        ))),
    }
}

impl Parts {
    async fn read(client: &Client, address: IpAddr) -> Result<Self> {
        let mut claims = unless_denied(client.token_claims().await)?;
        claims.retain(|_, claim| claim.machine.address() == Some(address));
        let mut nodes = client.nodes(&NodeQuery::default()).await?.data;
        nodes.retain(|node| node.host.address() == Some(address));

        let mut gateways: Vec<_> = claims.values().filter_map(|claim| claim.gateway.clone()).collect();
        gateways.dedup();
        let member =
            client.cluster_status().await?.data.members.into_iter().find(|member| is_at(member, address));
        Ok(Self { member, gateways, nodes, tokens: claims.into_keys().collect() })
    }

    fn print(&self) {
        self.member.iter().for_each(|member| say(&format!("member   {}", member.id)));
        self.gateways.iter().for_each(|name| say(&format!("gateway  {name}")));
        self.nodes.iter().for_each(|node| say(&format!("node     {} on port {}", node.ns, node.port)));
        self.tokens.iter().for_each(|name| say(&format!("token    {name}")));
    }

    /// Removes the member and the nodes.
    async fn remove(&self, client: &Client) -> Result<()> {
        if let Some(MemberStatus { id, .. }) = self.member {
            let removal = async || match client.member_remove(id).await?.data.step {
                MemberStep::Done => Ok(()),
                _ => {
                    Err(CommandError::Unavailable(format!("member {id} still leads; run this command again")))
                }
            };
            eventually(REMOVAL_TIMEOUT, removal).await?;
        }

        for node in &self.nodes {
            match client.delete_node(&NodeDelete { id: Some(node.id), ..NodeDelete::default() }).await {
                Err(error) if error.code() == Some(ErrorCode::NodeNotFound) => {}
                deleted => unless_denied(deleted)?,
            }
        }
        Ok(())
    }

    async fn forget_gateways(&self, client: &Client) -> Result<()> {
        for name in &self.gateways {
            let mut request = GatewayForget::new(name.clone());
            request.force = true;
            eventually(REMOVAL_TIMEOUT, async || Ok(client.forget_gateway(&request).await?)).await?;
        }
        Ok(())
    }

    /// The newest admin token comes last, because it may be the client's own.
    async fn revoke_tokens(&self, client: &Client) -> Result<()> {
        let listed = client.tokens(kenger_sdk::Consistency::Linearizable).await;
        let mut tokens = unless_denied(listed.map(|listed| listed.data))?;
        tokens.retain(|token| self.tokens.iter().any(|name| name.as_str() == token.name));
        tokens.sort_by_key(|token| (token.rights.is_cluster_admin(), token.created_at));
        for token in tokens {
            client.revoke_token(&token.name.parse()?).await?;
        }
        Ok(())
    }
}

/// Stops the applications, and then the gateway that finishes their requests.
async fn stop_serving() -> Result<()> {
    stop_for_good("kenger-app-*.service").await?;
    stop_for_good("kenger-gateway.service").await
}

async fn stop_for_good(pattern: &str) -> Result<()> {
    // Fails if no unit matches.
    let listed = systemd::run("systemctl", &["list-unit-files", "--no-legend", "--full", pattern]).await;
    for unit in listed.unwrap_or_default().lines().filter_map(|line| line.split_whitespace().next()) {
        systemd::systemctl(&["stop", unit]).await?;
        systemd::systemctl(&["disable", unit]).await?;
        // Fails unless the unit has failed, as that of a removed member does.
        let _ = systemd::systemctl(&["reset-failed", unit]).await;
    }
    Ok(())
}

/// Deletes what ties the machine to its cluster, so that it can join any other. The context is the last file.
async fn clean_up(layout: &Layout) -> Result<()> {
    stop_for_good(&systemd::unit(Service::Member)).await?;
    let _ = systemd::run(network::NFT, &["delete table inet kenger"]).await;

    let mut paths: Vec<_> =
        token::namespaces(layout).iter().map(|namespace| layout.app_token(namespace)).collect();
    for service in [Service::Member, Service::Gateway] {
        // The directory itself may be a mount point.
        paths.extend(
            fs::read_dir(layout.data(service)).into_iter().flatten().flatten().map(|entry| entry.path()),
        );
        paths.extend([layout.settings(service), layout.token(service)]);
    }
    paths.extend([
        layout.peer_secret(),
        layout.firewall(),
        layout.address(),
        layout.admin_token(),
        layout.contexts(),
    ]);
    for path in paths.iter().filter(|path| path.exists()) {
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.map_err(failed(path))?;
    }

    say(
        "This machine is retired. It keeps its backups and logs, and the applications' files, variables and data.\nTo \
         delete the variables and data: rm -r /etc/kenger/apps /var/lib/kenger-deploy /var/lib/kenger-app-*",
    );
    Ok(())
}

/// A machine without a member does what its limited token allows.
fn unless_denied<T: Default>(result: Result<T, Error>) -> Result<T> {
    match result {
        Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => Ok(T::default()),
        result => Ok(result?),
    }
}

fn is_at(member: &MemberStatus, address: IpAddr) -> bool {
    member.peer.parse::<SocketAddr>().is_ok_and(|peer| peer.ip() == address)
}

fn responds(member: &MemberStatus) -> bool {
    member.role != MemberRole::Unreachable
}

fn reports(gateway: &Gateway) -> bool {
    gateway.status == GatewayStatus::Reporting
}
