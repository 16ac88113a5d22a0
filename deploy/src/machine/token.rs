//! Issues the tokens of this machine, keeps them in files, and tells the cluster whose they are.

use std::fs;

use kenger_sdk::{Client, Consistency};
use kenger_types::inventory::TokenClaim;
use kenger_types::token::{Rights, TokenCreate, TokenName};
use kenger_types::{ErrorCode, NamespaceName};

use super::layout::{Access, Layout, Service};
use super::network;
use super::settings_file::SettingsFile;
use crate::Result;
use crate::process::env;
use crate::process::terminal::warn;

/// A token of this machine, and the file that keeps it.
pub struct TokenFile<'a> {
    /// The start of the token's name.
    pub purpose: &'a str,
    pub rights: Rights,
    pub path: std::path::PathBuf,
    pub access: Access,
}

impl<'a> TokenFile<'a> {
    pub fn of_application(layout: &Layout, namespace: &'a NamespaceName) -> Self {
        Self {
            purpose: namespace.as_str(),
            rights: Rights::of_application(namespace.clone()),
            path: layout.app_token(namespace),
            access: Access::Unchanged,
        }
    }

    /// Issues a new token, unless the cluster accepts the one in the file.
    pub async fn ensure(self, layout: &Layout, admin: &Client) -> Result<()> {
        if let Ok(holder) = client_with(admin, &self.path) {
            match holder.namespaces(Consistency::Linearizable).await {
                Ok(_) => return Ok(()),
                Err(error) if is_rejected(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }

        let name = TokenName::for_machine(self.purpose, &env::host_name(), env::random_u128());
        let created = admin.create_token(&TokenCreate::new(name, self.rights)).await?;
        layout.write(&self.path, &format!("{}\n", created.token), self.access)?;
        claim_tokens(layout, admin).await;
        Ok(())
    }
}

pub async fn claim_tokens(layout: &Layout, cluster: &Client) {
    if let Err(error) = send_claims(layout, cluster, false).await {
        warn(&format!("`kenger retire ADDRESS` may miss this machine's tokens: {}", error.describe().0));
    }
}

/// Claims or revokes each valid token of this machine. That of its context is the last, so that a command can be repeated.
pub async fn send_claims(layout: &Layout, cluster: &Client, revoke: bool) -> Result<()> {
    let gateway = SettingsFile::open(layout, Service::Gateway)?.get("name").map(str::parse).transpose()?;
    let mut tokens: Vec<_> =
        namespaces(layout).iter().map(|namespace| (layout.app_token(namespace), None)).collect();
    tokens.extend([(layout.token(Service::Gateway), gateway), (layout.admin_token(), None)]);

    for (path, gateway) in tokens.into_iter().filter(|(path, _)| path.exists()) {
        let mut claim = TokenClaim::new(network::address(layout).to_string().parse()?);
        claim.gateway = gateway;
        claim.revoke = revoke;
        match client_with(cluster, &path)?.claim_token(&claim).await {
            Err(error) if !is_rejected(&error) => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the namespaces for whose applications this machine has a token.
pub fn namespaces(layout: &Layout) -> Vec<NamespaceName> {
    let files = fs::read_dir(layout.app_file("")).into_iter().flatten().flatten();
    files.filter_map(|file| file.file_name().to_str()?.strip_suffix(".token")?.parse().ok()).collect()
}

/// Returns a client of the same members with another token.
pub fn client_with(cluster: &Client, token_file: &std::path::Path) -> Result<Client> {
    let endpoints = cluster.endpoints().iter().map(ToString::to_string);
    Ok(Client::builder().endpoints(endpoints).token_file(token_file).build()?)
}

/// Returns true if the token is unknown, revoked, or pinned to a retired CA.
pub(crate) fn is_rejected(error: &kenger_sdk::Error) -> bool {
    matches!(error, kenger_sdk::Error::Untrusted { .. }) || error.code() == Some(ErrorCode::Unauthenticated)
}
