//! `kenger init`: founds a cluster with a member and a gateway on this machine.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use kenger_deploy::machine::layout::{Access, Service};
use kenger_deploy::machine::network;
use kenger_deploy::machine::token::{self, TokenFile};
use kenger_deploy::process::terminal::say;
use kenger_deploy::{CommandError, Result};
use kenger_sdk::{Client, Consistency};
use kenger_types::certificate::{AcmeEnable, AcmeSettings};
use kenger_types::policy::CaBundle;
use kenger_types::token::{Rights, Role, TokenSource};
use kengerctl::shared::{acme_directory, acme_roots};

use super::setup::{MachineArgs, Setup};

#[derive(Debug, Args)]
pub(crate) struct InitCommand {
    /// Get certificates automatically, and agree to the CA's terms of service (Let's Encrypt: letsencrypt.org/repository)
    #[arg(long)]
    acme_agree_terms: bool,
    /// URL of the CA's directory, or letsencrypt or letsencrypt-staging [default: letsencrypt]
    #[arg(long, value_name = "URL", requires = "acme_agree_terms")]
    acme_directory: Option<String>,
    /// PEM file with the roots that verify the directory's server [default: the system's roots]
    #[arg(long, value_name = "FILE", requires = "acme_directory")]
    acme_directory_ca: Option<PathBuf>,
    /// Contact address of the ACME account
    #[arg(long, value_name = "ADDRESS", requires = "acme_agree_terms")]
    acme_email: Option<String>,
    /// Where the leader probes a gateway before each order, if NAT hides the public address [default: port 80 of the host]
    #[arg(long, value_name = "HOST:PORT", requires = "acme_agree_terms")]
    acme_probe_address: Option<String>,
    #[command(flatten)]
    machine: MachineArgs,
}

pub(crate) fn run(command: &InitCommand) -> ExitCode {
    kenger_deploy::block_on(command.machine.set_up(async |setup| init(command, setup).await))
}

async fn init(command: &InitCommand, setup: &Setup<'_>) -> Result<()> {
    let layout = setup.layout;
    if layout.context()?.is_some() && !layout.has(Service::Member) {
        let message =
            "this machine has joined a cluster; run `kenger join` without arguments to start its services";
        return Err(CommandError::Conflict(message.to_owned()));
    }
    if layout.is_system() {
        kenger_deploy::units::repair::repair_units().await;
    }
    let roots = command.acme_directory_ca.as_deref().map(acme_roots).transpose()?;

    prepare(setup, command.acme_agree_terms).await?;
    let admin = start_cluster(setup).await?;
    let directory = configure_acme(command, roots, &admin).await?;
    start_gateway(setup, directory.is_some()).await?;

    say("Kenger is running.\n");
    setup.describe()?;
    say(&match directory {
        Some(directory) => format!("\nEach routed host gets a certificate from {directory}."),
        None => "\nFor automatic HTTPS, run this command again with --acme-agree-terms.".to_owned(),
    });
    say("Next:\n\n  kengerctl route set shop.example.com shop");
    say(&match layout.is_system() {
        true => "  kenger deploy shop --version v1 -- PROGRAM".to_owned(),
        false => format!(
            "  kengerctl policy set shop --auto-rollout\n  kengerctl token create shop --role register --ns shop > shop.token\n  \
             kenger run --ns shop --version v1 --port auto --exit-when-lost \\\n    --registry {} --token-file shop.token -- PROGRAM",
            setup.local_endpoint()?
        ),
    });
    Ok(())
}

/// Checks the ports, and creates users, units and the member's settings.
pub(super) async fn prepare(setup: &Setup<'_>, has_certificates: bool) -> Result<()> {
    setup.check_member()?;
    setup.check_gateway(has_certificates)?;

    setup.install(Service::Member).await?;
    setup.install(Service::Gateway).await?;
    let address = network::address(setup.layout);
    setup.configure_member(address, &[])?;
    setup.set_address(address, true).await
}

/// Starts the member, gives the machine its tokens and its context, and returns the operator's client.
pub(super) async fn start_cluster(setup: &Setup<'_>) -> Result<Client> {
    let root = setup.start_member().await?;

    // Only in a new cluster: the operator may have allowed plaintext since.
    let tokens = root.tokens(Consistency::Linearizable).await?.data;
    if tokens.iter().all(|token| token.source != TokenSource::Issued) {
        root.tls_require(true).await?;
    }
    ensure_tokens(setup, &root).await?;

    let local = setup.local_endpoint()?;
    let mut endpoints = setup.layout.context()?.unwrap_or_default().endpoints;
    if !endpoints.contains(&local) {
        endpoints.insert(0, local);
    }
    setup.layout.save_context(endpoints)?;
    setup.layout.admin()
}

pub(super) async fn start_gateway(setup: &Setup<'_>, has_certificates: bool) -> Result<()> {
    let endpoints = setup.layout.context()?.unwrap_or_default().endpoints;
    let has_changed = setup.configure_gateway(&endpoints, has_certificates)?;
    token::claim_tokens(setup.layout, &setup.layout.admin()?).await;
    setup.start_gateway(has_changed).await
}

/// Issues the tokens of the operator, the applications and the gateway. Unlike the member's own, they are valid on all members.
async fn ensure_tokens(setup: &Setup<'_>, root: &Client) -> Result<()> {
    let layout = setup.layout;
    let admin = TokenFile {
        purpose: "admin",
        rights: Rights::new(Role::Admin),
        path: layout.admin_token(),
        access: Access::Owner,
    };
    admin.ensure(layout, root).await?;

    for namespace in token::namespaces(layout) {
        TokenFile::of_application(layout, &namespace).ensure(layout, root).await?;
    }

    let gateway = TokenFile {
        purpose: "gateway",
        rights: Rights::of_gateway(),
        path: layout.token(Service::Gateway),
        access: Access::Service(Service::Gateway),
    };
    gateway.ensure(layout, root).await
}

/// Changes only the ACME settings that the flags name. Returns the directory if ACME is enabled.
async fn configure_acme(
    command: &InitCommand,
    roots: Option<CaBundle>,
    admin: &Client,
) -> Result<Option<String>> {
    let status = admin.acme_status().await?;
    let current = status.settings.as_ref().map(|settings| settings.directory.as_str());
    if !command.acme_agree_terms {
        return Ok(current.filter(|_| status.enabled).map(str::to_owned));
    }

    let directory = acme_directory(command.acme_directory.as_deref().or(current), None)?;
    let kept = status.settings.clone().filter(|settings| settings.directory == directory);
    let mut settings = kept.unwrap_or_else(|| AcmeSettings::new(directory.to_owned()));
    settings.ca = roots.or(settings.ca);
    settings.email = command.acme_email.clone().or(settings.email);
    settings.probe_address = command.acme_probe_address.clone().or(settings.probe_address);

    if !status.enabled || status.settings.as_ref() != Some(&settings) {
        admin.enable_acme(&AcmeEnable::new(settings, true)).await?;
    }
    Ok(Some(directory.to_owned()))
}
