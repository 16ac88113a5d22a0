//! The user and the token of an application.

use kenger_types::token::Rights;

use super::names;
use crate::Result;
use crate::driver::registry::Registry;
use crate::machine::layout::{Access, Layout, failed, share_with_group};
use crate::machine::systemd;
use crate::machine::token::TokenFile;

/// As [`Registry::prepare_namespace`], and also creates the application's user and token.
pub(super) async fn prepare(registry: &Registry) -> Result<bool> {
    let is_automatic = registry.prepare_namespace().await?;

    let path = Layout::System.app_token(&registry.namespace);
    let token = TokenFile {
        purpose: registry.namespace.as_str(),
        rights: Rights::of_application(registry.namespace.clone()),
        path: path.clone(),
        access: Access::Unchanged,
    };
    token.ensure(&Layout::System, &registry.client).await?;

    // Not by `LoadCredential=`, which fails in containers and misses a new token.
    let user = names::user(&registry.namespace);
    systemd::create_user(&user, "Kenger application").await?;
    std::fs::File::open(&path).and_then(|file| share_with_group(&file, &user)).map_err(failed(&path))?;
    Ok(is_automatic)
}
