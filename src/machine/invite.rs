//! `kenger invite`: makes this machine reachable for others, and prints the command by which one joins.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kenger_cluster::Env;
use kenger_deploy::machine::layout::{Layout, Service};
use kenger_deploy::machine::network::{self, AUTO_PORTS, CLOSED};
use kenger_deploy::machine::settings_file::SettingsFile;
use kenger_deploy::machine::{systemd, token};
use kenger_deploy::process::terminal::{remark, say, warn};
use kenger_deploy::{CommandError, Result, eventually};
use kenger_sdk::{Client, NodeQuery};
use kenger_types::cluster::MemberRole;
use kenger_types::token::{MachineRole, Rights, Role, TokenCreate, TokenName};
use kenger_types::{NamespaceName, Node, NodeStatus, parse, text};

use super::firewall;
use super::nat::{self, NatFlag};

/// The time in which the member must restart at its new address.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// The time in which applications must follow.
const MOVE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub(crate) struct InviteCommand {
    /// What the new machine becomes: member, gateway or app (a host for `kenger deploy`). A member can also deploy
    #[arg(long, value_name = "ROLE,…", value_delimiter = ',', default_value = "member,gateway")]
    role: Vec<MachineRole>,
    /// The namespaces that a machine with the role app may deploy to
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    ns: Vec<NamespaceName>,
    /// Time until the invitation expires, at most a day
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = parse::seconds)]
    ttl: u32,
    /// This machine's IP address for the others, preferably in a private network [default: that of the default route]
    #[arg(long, value_name = "IP", value_parser = network::routable_address)]
    address: Option<IpAddr>,
    #[command(flatten)]
    nat: NatFlag,
    /// Do not ask before the applications' ports open at a public address
    #[arg(short, long)]
    yes: bool,
    /// The machine runs `kenger init --foreground`
    #[arg(long)]
    foreground: bool,
    /// The directory of that command [default: ~/.local/state/kenger]
    #[arg(long, value_name = "DIR", requires = "foreground")]
    dir: Option<PathBuf>,
}

pub(crate) fn run(command: &InviteCommand) -> ExitCode {
    kenger_deploy::block_on(invite(command))
}

async fn invite(command: &InviteCommand) -> Result<()> {
    let mut rights = Rights::new(Role::Read);
    rights.invites.extend(&command.role);
    rights.namespaces.extend(command.ns.iter().cloned());
    rights.validate().map_err(|error| CommandError::Usage(format!("--role and --ns: {error}")))?;

    let layout = if command.foreground {
        Layout::foreground(command.dir.as_deref())?
    } else {
        systemd::require("add --foreground if `kenger init` runs that way")?;
        Layout::System
    };
    let member = SettingsFile::open(&layout, Service::Member)?;
    if member.is_new() {
        return Err(CommandError::Usage("run this command on a machine that has a member".to_owned()));
    }

    let admin = layout.admin()?;

    command.nat.verify(&layout, command.address).await?;
    let address = match (command.address, network::address(&layout)) {
        (Some(address), _) => address,
        (None, CLOSED) => network::default_address().await?,
        (None, address) => address,
    };
    let api = SocketAddr::new(address, member.ports().api);

    // Before the member is opened, so that a rejected request changes nothing.
    check_applications(&admin, nat::local_address(&layout, address)).await?;
    firewall::confirm_public(&layout, address, command.yes)?;
    let invitation = create_invitation(&admin, rights.clone(), command.ttl).await?;
    open(&layout, &admin, member, api).await?;
    token::claim_tokens(&layout, &admin).await;

    let roles: Vec<_> = rights.invites.iter().map(ToString::to_string).collect();
    let lifetime = text::age(command.ttl.into());
    remark(&format!(
        "Run this on the new machine within {lifetime}. It works once, and adds: {}\n",
        roles.join(", ")
    ));
    say(&format!("kenger join {} {invitation}", text::shell_word(&api.to_string())));
    Ok(())
}

pub(super) async fn create_invitation(admin: &Client, rights: Rights, ttl_seconds: u32) -> Result<String> {
    let name = TokenName::for_machine(
        "invitation",
        &kenger_deploy::process::env::host_name(),
        Env::system().random_u128(),
    );
    let mut request = TokenCreate::new(name, rights);
    request.ttl_seconds = Some(ttl_seconds);
    Ok(admin.create_token(&request).await?.token)
}

/// Moves the member and the applications to the address. The gateway keeps serving meanwhile.
async fn open(layout: &Layout, admin: &Client, mut member: SettingsFile, api: SocketAddr) -> Result<()> {
    let address = api.ip();
    let ports = member.ports();
    let is_advertised = async || {
        let status = admin.cluster_status().await?.data;
        // While this machine's member restarts, the client moves to another one.
        match status
            .members
            .iter()
            .any(|member| member.api == api.to_string() && member.role != MemberRole::Unreachable)
            && status.leader_id.is_some()
        {
            true => Ok(()),
            false => {
                Err(CommandError::Unavailable(format!("the member does not serve at {api}; see its log")))
            }
        }
    };

    if network::address(layout) != address || is_advertised().await.is_err() {
        let (first, last) = AUTO_PORTS.into_inner();
        remark(&format!("opening ports {}, {} and {first}-{last} at {address}", ports.api, ports.peer()));
        if kenger_net::is_private(address) {
            remark(
                "if your provider forwards a public address to it, close these ports in the provider's firewall",
            );
        }

        member.listen_at(address, ports);
        member.save(layout)?;
        firewall::apply(layout, address, Some(ports)).await?;
        // In the foreground mode, this restarts the member.
        network::set_address(layout, address)?;
        if layout.is_system() {
            systemd::systemctl(&["restart", &systemd::unit(Service::Member)]).await?;
        }
        eventually(RESTART_TIMEOUT, is_advertised).await?;
    }

    let moved =
        eventually(MOVE_TIMEOUT, async || match loopback_nodes(admin).await?.iter().any(is_deployed) {
            true if layout.is_system() => Err(CommandError::Unavailable(String::new())),
            _ => Ok(()),
        });
    let _ = moved.await;
    for node in loopback_nodes(admin).await? {
        warn(&format!(
            "gateways on other machines cannot reach {}; register it at {address}",
            describe(&node)
        ));
    }
    Ok(())
}

/// Fails if a deployed application could not follow to the address. It would be lost at its next restart.
async fn check_applications(admin: &Client, address: IpAddr) -> Result<()> {
    for node in loopback_nodes(admin).await?.into_iter().filter(is_deployed) {
        let port = node.port.get();
        if kenger_net::connect_to((CLOSED, port).into()).await.is_ok()
            && kenger_net::connect_to((address, port).into()).await.is_err()
        {
            return Err(CommandError::Conflict(format!(
                "{} does not listen on {address}, where other gateways need it; first deploy a version that listens on \
                 all addresses, such as 0.0.0.0:$PORT",
                describe(&node)
            )));
        }
    }
    Ok(())
}

async fn loopback_nodes(admin: &Client) -> Result<Vec<Node>> {
    let mut nodes =
        admin.nodes(&NodeQuery { status: Some(NodeStatus::Online), ..NodeQuery::default() }).await?.data;
    nodes.retain(|node| ["127.0.0.1", "::1", "localhost"].contains(&node.host.as_str()));
    Ok(nodes)
}

fn is_deployed(node: &Node) -> bool {
    AUTO_PORTS.contains(&node.port.get())
}

fn describe(node: &Node) -> String {
    format!("{} at {}:{}", node.ns, node.host, node.port)
}
