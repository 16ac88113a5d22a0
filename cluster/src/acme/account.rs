//! Sets up the cluster's account with a CA (RFC 8555, section 7.3).

use std::time::Duration;

use instant_acme::{Account, AccountCredentials, Error, ExternalAccountKey, NewAccount};
use kenger_state::{ResourceWrite, State};
use kenger_types::certificate::{AcmeChallenge, AcmeSettings};

use super::failure::{Failure, problem_type};
use super::probe;
use super::transport::Transport;
use crate::certificates::record::{ACCOUNT_KEY, AcmeConfig, PROBE};
use crate::env::Env;
use crate::error::CertificateError;
use crate::trust::Vault;

/// Shorter than the API's timeout, so that the operator learns the cause.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(20);

/// Registers with the CA, and returns the writes that enable ACME. The same directory keeps its account, because external
/// account keys often work only once.
pub(crate) async fn enable(
    env: &Env,
    state: &State,
    vault: &Vault<'_>,
    settings: AcmeSettings,
    external: Option<&ExternalAccountKey>,
) -> Result<Vec<ResourceWrite>, CertificateError> {
    vault.check_writable()?;
    let is_same_ca =
        AcmeConfig::read(state).is_some_and(|stored| stored.value.settings.directory == settings.directory);
    let existing = if is_same_ca { vault.get(ACCOUNT_KEY)? } else { None };

    let registration =
        tokio::time::timeout(REGISTRATION_TIMEOUT, Box::pin(register(env, &settings, existing, external)));
    let late = format!(
        "{} has not responded within {REGISTRATION_TIMEOUT:?}; all members need outbound HTTPS",
        settings.directory
    );
    let registered = registration.await.map_err(|_| CertificateError::Rejected(late))?;
    let (account, created) = registered.map_err(|failure| CertificateError::Rejected(failure.message))?;
    check_profile(&account, &settings)?;

    let config = AcmeConfig { enabled: true, settings, account: account.id().to_owned() };
    let mut writes = vec![config.put(state)?];
    if let Some(credentials) = created {
        writes.push(vault.put(ACCOUNT_KEY, &credentials)?);
    }
    if state.resource::<AcmeChallenge>(PROBE).is_none() {
        writes.push(ResourceWrite::put(PROBE, &probe::new_challenge(env))?);
    }
    Ok(writes)
}

/// Fetches the directory.
pub(super) async fn open(
    env: &Env,
    settings: &AcmeSettings,
    credentials: AccountCredentials,
) -> Result<Account, Failure> {
    Ok(Account::builder_with_http(Transport::new(env, settings).await?).from_credentials(credentials).await?)
}

/// Returns credentials if the account is new.
async fn register(
    env: &Env,
    settings: &AcmeSettings,
    existing: Option<AccountCredentials>,
    external: Option<&ExternalAccountKey>,
) -> Result<(Account, Option<AccountCredentials>), Failure> {
    let mailto = settings.email.as_ref().map(|address| format!("mailto:{address}"));
    let contact = Vec::from_iter(mailto.as_deref());

    if let Some(credentials) = existing {
        let account = open(env, settings, credentials).await?;
        match account.update_contacts(&contact).await {
            Ok(()) => return Ok((account, None)),
            // The CA has lost or deactivated the account (section 7.3.6).
            Err(Error::Api(problem))
                if matches!(problem_type(&problem), "accountDoesNotExist" | "unauthorized") => {}
            Err(error) => return Err(error.into()),
        }
    }

    let request =
        NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
    let builder = Account::builder_with_http(Transport::new(env, settings).await?);
    let (account, credentials) = builder.create(&request, settings.directory.clone(), external).await?;
    Ok((account, Some(credentials)))
}

fn check_profile(account: &Account, settings: &AcmeSettings) -> Result<(), CertificateError> {
    let mut offered: Vec<_> = account.profiles().map(|profile| profile.name).collect();
    offered.sort_unstable();

    match settings.profile.as_deref() {
        Some(profile) if !offered.contains(&profile) => {
            let offered = if offered.is_empty() { "none".to_owned() } else { offered.join(", ") };
            Err(CertificateError::invalid(
                "settings.profile",
                format!("the CA has no profile {profile:?}; it offers {offered}"),
            ))
        }
        _ => Ok(()),
    }
}
