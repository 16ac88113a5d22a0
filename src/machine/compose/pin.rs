//! Copies the cluster's pin and CA certificate to the clients' volume, issues their tokens, and finishes a rotation of the peer secret.

use std::io::Write;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use futures_util::future::select_ok;
use kenger_cluster::backup::BackupFile;
use kenger_cluster::{Env, Inheritance, PIN_FILE};
use kenger_deploy::machine::layout::{Access, Service};
use kenger_deploy::machine::settings_file::SettingsFile;
use kenger_deploy::machine::token::TokenFile;
use kenger_deploy::process::terminal::{say, warn};
use kenger_deploy::{CommandError, Result, eventually};
use kenger_sdk::{Client, Consistency};
use kenger_types::token::{Rights, Role};
use kenger_types::{parse, trust};
use tempfile::NamedTempFile;

use super::claims;
use super::volumes::{
    self, ADMIN_TOKEN, AGENT_TOKEN, HAS_SECRETS, ISSUED_GATEWAY_TOKEN, MEMBER_SECRETS, PEER_SECRET,
    PREVIOUS_PEER_SECRET,
};
use crate::machine::secret;

const PUBLIC_PIN: &str = "/var/lib/kenger/pin";
const PUBLIC_CA: &str = "/var/lib/kenger/ca.pem";
/// The wait for a majority, if clients have no pin yet or a rotation is to be finished.
const SETUP_TIMEOUT: Duration = Duration::from_secs(120);
/// Otherwise, clients start with the stored pin after this time, and the gateway serves from its cache.
const PIN_TIMEOUT: Duration = Duration::from_secs(30);
const ROTATION_TIMEOUT: Duration = Duration::from_secs(20);
const BACKUP_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn publish(endpoints: &str, issues_tokens: bool, address: Option<IpAddr>) -> Result<()> {
    if issues_tokens {
        claims::name_gateway(address)?;
    }

    let is_set_up =
        trust::pin_file(PUBLIC_PIN).is_ok() && (!issues_tokens || volumes::read(AGENT_TOKEN)?.is_some());
    let is_rotating = volumes::read(PREVIOUS_PEER_SECRET)?.is_some();
    let timeout = if is_set_up && !is_rotating { PIN_TIMEOUT } else { SETUP_TIMEOUT };
    let client = match eventually(timeout, async || copy_from_any(endpoints).await).await {
        Ok(client) => client,
        Err(error) if is_set_up => {
            warn(&format!("cannot confirm the stored pin: {}", error.describe().0));
            return Ok(());
        }
        Err(error) => return Err(error),
    };

    for marker in volumes::members_with(PIN_FILE).iter().map(|member| member.join(HAS_SECRETS)) {
        // One member's disk may be full or broken.
        if let Err(error) = volumes::layout().write(&marker, "", Access::Owner) {
            warn(&error.describe().0);
        }
    }

    if issues_tokens {
        match eventually(timeout, async || issue_tokens(&client).await).await {
            Err(error) if is_set_up => {
                warn(&format!("cannot confirm the stored tokens: {}", error.describe().0));
            }
            issued => issued?,
        }
        if let Some(address) = address {
            claims::send(&client, address).await;
        }
    }

    if is_rotating
        && let Err(error) = eventually(ROTATION_TIMEOUT, async || finish_rotation(&client).await).await
    {
        warn(&format!("the previous peer secret stays valid: {}", error.describe().0));
    }
    Ok(())
}

/// The agent needs the role `admin`, because it creates routes and namespaces.
async fn issue_tokens(admin: &Client) -> Result<()> {
    for (purpose, rights, path) in [
        ("gateway", Rights::of_gateway(), ISSUED_GATEWAY_TOKEN),
        ("agent", Rights::new(Role::Admin), AGENT_TOKEN),
    ] {
        let file = TokenFile { purpose, rights, path: path.into(), access: Access::Owner };
        file.ensure(&volumes::layout(), admin).await?;
    }
    Ok(())
}

async fn copy_from_any(endpoints: &str) -> Result<Client> {
    let members = volumes::members_with(PIN_FILE);
    if members.is_empty() {
        let problem = "the cluster needs all members to create its pin; start them, or see their logs";
        return Err(CommandError::Unavailable(problem.to_owned()));
    }

    let attempts = members.iter().map(|member| Box::pin(copy_from(member, endpoints)));
    Ok(select_ok(attempts).await?.0)
}

/// Copies a member's files if a majority is up and has the same pins. A member that was down may have missed a new CA.
async fn copy_from(member: &Path, endpoints: &str) -> Result<Client> {
    // A member writes the certificates first, so they are not older than these pins.
    let text = parse::read_text(member.join(PIN_FILE))?;
    let certificates = parse::read_text(member.join("ca.pem"))?;
    let pins = trust::pins(&text)?;

    let builder = Client::builder().endpoints(parse::items(endpoints));
    let client = builder.token_file(ADMIN_TOKEN).pins(pins.clone()).build()?;
    if client.tls_status().await?.pins != pins {
        return Err(CommandError::Unavailable(format!("{} has an outdated pin", member.display())));
    }

    volumes::layout().write(Path::new(PUBLIC_CA), &certificates, Access::Everyone)?;
    volumes::layout().write(Path::new(PUBLIC_PIN), &text, Access::Everyone)?;
    say(text.trim());
    Ok(client)
}

/// Removes the previous secret once the stored one unseals the CA in a backup. The members reseal it only when all of them have
/// that secret. Their status is no proof, because they may still run with the secrets of an earlier rotation.
async fn finish_rotation(client: &Client) -> Result<()> {
    tokio::time::sleep(BACKUP_INTERVAL).await;
    let mut file = NamedTempFile::new_in(MEMBER_SECRETS)?;
    let mut download = client.backup(Consistency::Linearizable).await?;
    while let Some(chunk) = download.next().await? {
        file.write_all(&chunk)?;
    }
    let backup = BackupFile::read(&Env::system(), file.path());
    let backup = backup.map_err(|error| CommandError::Other(error.to_string()))?;

    let _lock = volumes::lock().await?;
    let inheritance = secret::inheritance(Path::new(PEER_SECRET), backup.state());
    if !matches!(inheritance.map_err(CommandError::Other)?, Inheritance::Kept(_)) {
        let remedy = "run `docker compose up pin` once all members run with the new one";
        return Err(CommandError::Unavailable(remedy.to_owned()));
    }

    let mut settings = SettingsFile::open(&volumes::layout(), Service::Member)?;
    settings.remove("previous_peer_secret_file");
    settings.save(&volumes::layout())?;
    volumes::remove(PREVIOUS_PEER_SECRET)
}
