//! What Kenger does on a server: `kenger run` keeps a program registered, `init`, `invite` and `join` set the machine up, and
//! `deploy` starts versions as systemd units. The result is ordinary settings files, which the operator may edit.
//!
//! Modules use each other in one direction: [`terminal`], [`layout`], [`secret`] ← [`run`], [`systemd`], [`settings_file`], [`network`] ←
//! [`nat`] ← [`firewall`], [`foreground`], [`inventory`] ← [`setup`], [`driver`] ← [`deploy`] ← [`init`], [`join`], [`invite`], [`retire`] ← [`restore`].
//! [`compose`] has the services of the Compose files, and no other module uses it.

pub(crate) mod compose;
pub(crate) mod deploy;
mod driver;
mod firewall;
mod foreground;
pub(crate) mod init;
mod inventory;
pub(crate) mod invite;
pub(crate) mod join;
mod layout;
mod nat;
mod network;
pub(crate) mod restore;
pub(crate) mod retire;
pub(crate) mod run;
pub(crate) mod secret;
mod settings_file;
mod setup;
mod systemd;
mod terminal;

use std::process::ExitCode;
use std::time::Duration;

use kenger_cluster::Env;
use kenger_sdk::{Client, Consistency};
use kenger_types::token::{Rights, TokenCreate, TokenName};
use kenger_types::{ErrorCode, NamespaceName};
pub(crate) use kengerctl::shared::CommandError;
use tokio::time::{Instant, sleep};

use crate::{exit, runtime};
use layout::{Access, Layout};

pub(crate) type Result<T, E = CommandError> = std::result::Result<T, E>;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs a command, and prints its error.
pub(crate) fn block_on(command: impl Future<Output = Result<()>>) -> ExitCode {
    match runtime::block_on(command).map_err(CommandError::Io).flatten() {
        Ok(()) => exit::OK.into(),
        Err(error) => {
            let (message, code) = error.describe();
            terminal::remark(&format!("error: {message}"));
            code
        }
    }
}

/// Repeats an attempt until it succeeds. After the timeout, returns its last error.
pub(crate) async fn eventually<T>(
    timeout: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

/// A token of this machine, and the file that keeps it.
pub(crate) struct TokenFile<'a> {
    /// The start of the token's name.
    pub(crate) purpose: &'a str,
    pub(crate) rights: Rights,
    pub(crate) path: std::path::PathBuf,
    pub(crate) access: Access,
}

impl<'a> TokenFile<'a> {
    pub(crate) fn of_application(layout: &Layout, namespace: &'a NamespaceName) -> Self {
        Self {
            purpose: namespace.as_str(),
            rights: Rights::of_application(namespace.clone()),
            path: layout.app_token(namespace),
            access: Access::Unchanged,
        }
    }

    /// Issues a new token, unless the cluster accepts the one in the file.
    pub(crate) async fn ensure(self, layout: &Layout, admin: &Client) -> Result<()> {
        if let Ok(holder) = client_with(admin, &self.path) {
            match holder.namespaces(Consistency::Linearizable).await {
                Ok(_) => return Ok(()),
                Err(error) if is_rejected(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }

        let name = TokenName::for_machine(self.purpose, &host_name(), Env::system().random_u128());
        let created = admin.create_token(&TokenCreate::new(name, self.rights)).await?;
        layout.write(&self.path, &format!("{}\n", created.token), self.access)?;
        inventory::claim_tokens(layout, admin).await;
        Ok(())
    }
}

/// Returns a client of the same members with another token.
fn client_with(cluster: &Client, token_file: &std::path::Path) -> Result<Client> {
    let endpoints = cluster.endpoints().iter().map(ToString::to_string);
    Ok(Client::builder().endpoints(endpoints).token_file(token_file).build()?)
}

/// Returns true if the token is unknown, revoked, or pinned to a retired CA.
fn is_rejected(error: &kenger_sdk::Error) -> bool {
    matches!(error, kenger_sdk::Error::Untrusted { .. }) || error.code() == Some(ErrorCode::Unauthenticated)
}

/// Returns the time as the journal knows it.
pub(crate) fn unix_seconds() -> u64 {
    Env::system().unix_ms() / 1_000
}

fn host_name() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}
