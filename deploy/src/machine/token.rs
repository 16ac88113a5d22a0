//! Issues the tokens of this machine, and keeps them in files.

use kenger_sdk::{Client, Consistency};
use kenger_types::token::{Rights, TokenCreate, TokenName};
use kenger_types::{ErrorCode, NamespaceName};

use super::inventory;
use super::layout::{Access, Layout};
use crate::Result;
use crate::process::env;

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
        inventory::claim_tokens(layout, admin).await;
        Ok(())
    }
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
