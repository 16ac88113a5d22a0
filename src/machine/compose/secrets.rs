//! Fills one volume each for the members, the gateway and the demo services. An interrupted run can be repeated.

use kenger_api::token::TokenHash;
use kenger_deploy::process::terminal::warn;
use kenger_deploy::{CommandError, Result};
use kenger_types::parse;

use super::volumes::{self, ADMIN_TOKEN, HAS_SECRETS, JOIN, PEER_SECRET, PREVIOUS_PEER_SECRET};
use crate::machine::secret;
use crate::settings::PEER_SECRET_BYTES;

const SETTINGS: &str = "/secrets/member/member.toml";
const HAS_PUBLIC_DEMO_TOKEN: &str = "/secrets/member/has-demo-token";
const GATEWAY_TOKEN: &str = "/secrets/gateway/token";
const DEMO_TOKEN: &str = "/secrets/demo/token";

/// Controls the demo. Volumes that releases 0.4 to 0.12 have filled may also store it as the admin token.
const PUBLIC_TOKEN: &str = "change-me";
/// The default of `docker-compose.yml` up to release 0.3.
const PUBLIC_PEER_SECRET: &str = "change-me-change-me";

/// An empty argument keeps the stored secret.
pub(super) async fn store(token: &str, peer_secret: &str, has_public_token: bool) -> Result<()> {
    // Checked before any change: a stored secret becomes the previous one, which must be valid, too.
    let token = non_empty(token).map(parse::token).transpose();
    let token = token.map_err(|error| CommandError::Usage(format!("KENGER_TOKEN: {error}")))?;
    let peer_secret = non_empty(peer_secret);
    if peer_secret.is_some_and(|secret| !PEER_SECRET_BYTES.contains(&secret.len())) {
        let (min, max) = PEER_SECRET_BYTES.into_inner();
        return Err(CommandError::Usage(format!(
            "KENGER_PEER_SECRET must have {min} to {max} bytes; unset it to get a random one"
        )));
    }

    let _lock = volumes::lock().await?;
    let has_data = !volumes::members_with("identity.json").is_empty();
    let had_secrets =
        !volumes::members_with(HAS_SECRETS).is_empty() || volumes::read(GATEWAY_TOKEN)?.is_some();
    if has_data && !had_secrets && peer_secret.is_none() && volumes::read(PEER_SECRET)?.is_none() {
        // The data is from before Compose generated secrets, so the public one may seal the CA.
        volumes::write(PREVIOUS_PEER_SECRET, PUBLIC_PEER_SECRET)?;
    }

    if !has_public_token {
        disable_public_token()?;
    }
    if let Some(token) = token {
        volumes::remove(HAS_PUBLIC_DEMO_TOKEN)?;
        volumes::write(ADMIN_TOKEN, token)?;
    } else if volumes::read(ADMIN_TOKEN)?.is_none() {
        volumes::write(HAS_PUBLIC_DEMO_TOKEN, "")?;
    }
    if let Some(secret) = peer_secret {
        rotate(secret)?;
    }

    for name in [PEER_SECRET, ADMIN_TOKEN, GATEWAY_TOKEN, DEMO_TOKEN] {
        if volumes::read(name)?.is_none() {
            volumes::write(name, &secret::generate())?;
        }
    }
    volumes::write(SETTINGS, &member_settings()?)
}

/// The caller has the lock of the volumes.
pub(super) fn disable_public_token() -> Result<()> {
    if volumes::read(ADMIN_TOKEN)?.is_none_or(|token| token == PUBLIC_TOKEN) {
        volumes::write(ADMIN_TOKEN, &secret::generate())?;
    }
    volumes::remove(HAS_PUBLIC_DEMO_TOKEN)
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text.trim()).filter(|text| !text.is_empty())
}

/// Replaces the peer secret. An unfinished rotation keeps its previous secret, unless that is given again.
fn rotate(new: &str) -> Result<()> {
    if let Some(current) = volumes::read(PEER_SECRET)?.filter(|current| current != new) {
        if volumes::read(PREVIOUS_PEER_SECRET)?.is_none_or(|previous| previous == new) {
            volumes::write(PREVIOUS_PEER_SECRET, &current)?;
        } else {
            // The members may have finished that rotation since `pin` last ran. Then only this secret unseals the CA.
            let suffix = format!("replaced-{}", kenger_deploy::process::env::unix_seconds());
            volumes::write(&format!("{PEER_SECRET}.{suffix}"), &current)?;
            warn(&format!(
                "the last rotation of the peer secret is unfinished. If the members cannot unseal the CA, set \
                 KENGER_PEER_SECRET to the content of their /run/kenger/peer-secret.{suffix}"
            ));
        }
    }
    volumes::write(PEER_SECRET, new)
}

fn member_settings() -> Result<String> {
    let digest = |name| volumes::read(name).map(|token| TokenHash::of_secret(&token.unwrap_or_default()));
    let gateway = String::from(digest(GATEWAY_TOKEN)?);
    let demo = String::from(digest(DEMO_TOKEN)?);

    let mut tokens = vec![
        toml::toml! { name = "compose-gateway" role = "gateway" keys = true sha256 = gateway },
        toml::toml! { name = "compose-demo" role = "register" namespaces = ["demo"] sha256 = demo },
    ];
    if volumes::read(HAS_PUBLIC_DEMO_TOKEN)?.is_some() {
        tokens.push(
            toml::toml! { name = "public-demo" role = "admin" namespaces = ["demo"] token = PUBLIC_TOKEN },
        );
    }

    let mut settings = toml::toml! { peer_secret_file = "/run/kenger/peer-secret" tokens = tokens };
    if volumes::read(PREVIOUS_PEER_SECRET)?.is_some() {
        settings.extend(toml::toml! { previous_peer_secret_file = "/run/kenger/previous-peer-secret" });
    }
    if let Some(members) = volumes::read(JOIN)? {
        settings.extend(toml::toml! { join = members });
    }
    Ok(settings.to_string())
}
