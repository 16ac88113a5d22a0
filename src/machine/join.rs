//! `kenger join`: adds this machine to a cluster, in the roles that its invitation names.

use std::net::IpAddr;
use std::process::ExitCode;

use clap::Args;
use kenger_deploy::machine::address::source_addresses;
use kenger_deploy::machine::layout::{Access, Service};
use kenger_deploy::machine::network::{self, CLOSED};
use kenger_deploy::machine::token::{self, TokenFile};
use kenger_deploy::process::terminal::{say, warn};
use kenger_deploy::{CommandError, Result};
use kenger_sdk::{Client, Consistency, Endpoint};
use kenger_types::reason::code;
use kenger_types::token::{Enrollment, MachineRole, TokenRedeem};
use kenger_types::{parse, trust};

use super::firewall;
use super::nat::NatFlag;
use super::setup::{MachineArgs, Setup};

#[derive(Args)]
pub(crate) struct JoinCommand {
    /// API address of a member, as `kenger invite` prints it. Without it, the units of an earlier join are started
    #[arg(value_name = "MEMBER", requires = "invitation")]
    member: Option<Endpoint>,
    /// The token from `kenger invite`
    #[arg(value_name = "INVITATION")]
    invitation: Option<String>,
    /// IP address at which the other machines reach this one [default: the one from which it reaches the member]
    #[arg(long, value_name = "IP", value_parser = network::routable_address, requires = "member")]
    address: Option<IpAddr>,
    #[command(flatten)]
    nat: NatFlag,
    /// Do not ask before the applications' ports open at a public address
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    machine: MachineArgs,
}

pub(crate) fn run(command: &JoinCommand) -> ExitCode {
    kenger_deploy::block_on(command.machine.set_up(async |setup| join(command, setup).await))
}

async fn join(command: &JoinCommand, setup: &Setup<'_>) -> Result<()> {
    let layout = setup.layout;
    if let (Some(member), Some(invitation)) = (&command.member, &command.invitation) {
        if member.is_proxy() {
            let message =
                format!("{member} is a proxy; a machine joins at the address that `kenger invite` prints");
            return Err(CommandError::Usage(message));
        }
        command.nat.verify(layout, command.address).await?;
        enroll(setup, member, invitation, command).await?;
    }
    let Some(context) = layout.context()? else {
        let message = "this machine has not joined a cluster; `kenger invite` on a member prints the command";
        return Err(CommandError::Usage(message.to_owned()));
    };

    let mut voters = None;
    if layout.has(Service::Member) {
        setup.install(Service::Member).await?;
        say("starting the member; the others must reach this machine on its API and peer ports");
        let root = setup.start_member().await?;
        // A restored cluster lacks the tokens that were issued after its backup.
        for namespace in token::namespaces(layout) {
            TokenFile::of_application(layout, &namespace).ensure(layout, &root).await?;
        }
        let members = root.cluster_status().await?.data.members;
        voters = Some(members.iter().filter(|member| member.voter).count());
    }
    if layout.token(Service::Gateway).exists() {
        let has_certificates =
            !context.client().build()?.certificates().await.unwrap_or_default().certificates.is_empty();
        setup.check_gateway(has_certificates)?;
        setup.install(Service::Gateway).await?;
        setup.configure_gateway(&context.endpoints, has_certificates)?;
        setup.start_gateway(true).await?;
    }

    token::claim_tokens(layout, &context.client().build()?).await;

    say(&format!("This machine has joined at {}.\n", network::address(layout)));
    setup.describe()?;
    if layout.is_system() && layout.admin_token().exists() {
        say("\nTo run an application here: kenger deploy NAMESPACE --version VERSION -- PROGRAM");
    }
    if let Some(voters) = voters.filter(|voters| voters % 2 == 0) {
        warn(&format!("{voters} members tolerate no more failures than {}; invite one more", voters - 1));
    }
    Ok(())
}

/// Redeems the invitation and stores the result. Everything that can fail is checked first, because it works only once.
async fn enroll(setup: &Setup<'_>, member: &Endpoint, invitation: &str, command: &JoinCommand) -> Result<()> {
    let layout = setup.layout;
    let invitation = parse::token(invitation)?;
    let (Some(pin), _) = trust::split_token(invitation)? else {
        let message = "an invitation begins with kenger1.; copy the whole command from `kenger invite`";
        return Err(CommandError::Usage(message.to_owned()));
    };
    let client = Client::builder().endpoints([member.to_string()]).token(invitation).build()?;

    let own_token = layout.context()?.and_then(|context| parse::token_file(context.token_file?).ok());
    if let Some(token) = &own_token {
        let as_machine = Client::builder().endpoints([member.to_string()]).token(token).build()?;
        let is_same_cluster = trust::split_token(token)?.0 == Some(pin)
            || as_machine.namespaces(Consistency::Stale).await.is_ok();
        if !is_same_cluster {
            return Err(CommandError::Conflict(format!(
                "this machine belongs to another cluster; to give that up, stop its services, and move {} and {} away",
                layout.contexts().with_file_name("").display(),
                layout.data(Service::Member).display()
            )));
        }
    }

    let mut request = TokenRedeem::new(kenger_deploy::process::env::host_name());
    request.dry_run = true;
    let offer = match client.redeem_invitation(&request).await {
        Ok(offer) => offer,
        // The same command again, for example after a reboot in the foreground mode.
        Err(error) if own_token.is_some() && error.reason().is_some_and(|it| it.has(code::token_revoked)) => {
            warn(&format!("keeping the roles that this machine has: {error}"));
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    let address = match (command.address, network::address(layout)) {
        (Some(address), _) => address,
        (None, CLOSED) => address_towards(member).await?,
        (None, address) => address,
    };
    // `invite` has asked before it opened a member at a public address.
    let member_address = parse::host_port(member.authority()).ok().and_then(|(host, _)| host.address());
    let is_public_cluster = member_address.is_some_and(|address| !kenger_net::is_private(address));
    if offer.roles.iter().any(|role| *role != MachineRole::Gateway) {
        firewall::confirm_public(layout, address, command.yes || is_public_cluster)?;
    }
    prepare(setup, &offer, address).await?;

    request.dry_run = false;
    store(setup, client.redeem_invitation(&request).await?, member, address).await
}

async fn address_towards(member: &Endpoint) -> Result<IpAddr> {
    let sources = source_addresses(member).await?;
    let reachable = sources.iter().find_map(|source| network::reachable_address(&source.to_string()).ok());
    reachable.ok_or_else(|| {
        CommandError::Usage(format!("{member} is on this machine; name another address of it with --address"))
    })
}

async fn prepare(setup: &Setup<'_>, offer: &Enrollment, address: IpAddr) -> Result<()> {
    let has_member = setup.layout.has(Service::Member);
    if has_member && offer.roles.contains(&MachineRole::App) {
        return Err(CommandError::Conflict("this machine has a member, and can deploy already".to_owned()));
    }
    if has_member && address != network::address(setup.layout) {
        let message = "this machine has a member; change its address with `kenger invite --address`";
        return Err(CommandError::Conflict(message.to_owned()));
    }

    if offer.roles.contains(&MachineRole::Member) {
        setup.check_member()?;
        setup.install(Service::Member).await?;
    }
    if offer.roles.contains(&MachineRole::Gateway) {
        setup.check_gateway(offer.https)?;
        setup.install(Service::Gateway).await?;
    }
    Ok(())
}

async fn store(setup: &Setup<'_>, enrollment: Enrollment, member: &Endpoint, address: IpAddr) -> Result<()> {
    let layout = setup.layout;
    let Enrollment { peer_secret, admin_token, gateway_token, register_tokens, mut members, https, .. } =
        enrollment;
    let has_member = layout.has(Service::Member) || peer_secret.is_some();
    let has_gateway = gateway_token.is_some();

    let files = [
        (layout.peer_secret(), peer_secret, Access::Service(Service::Member)),
        (layout.admin_token(), admin_token, Access::Owner),
        (layout.token(Service::Gateway), gateway_token, Access::Service(Service::Gateway)),
    ];
    for (path, secret, access) in files {
        secret.map_or(Ok(()), |secret| layout.write(&path, &format!("{secret}\n"), access))?;
    }
    for (namespace, token) in register_tokens {
        layout.write(&layout.app_token(&namespace), &format!("{token}\n"), Access::Unchanged)?;
    }

    // The address that has just worked comes first.
    members.retain(|listed| listed != member.authority());
    members.insert(0, member.authority().to_owned());
    setup.set_address(address, has_member).await?;
    if has_member {
        setup.configure_member(address, &members)?;
        members.insert(0, setup.local_endpoint()?);
    }
    if has_gateway {
        setup.configure_gateway(&members, https)?;
    }
    layout.save_context(members)
}
