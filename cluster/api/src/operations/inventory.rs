//! Stores the commands and settings of applications for `kenger restore`, and the machines of tokens for `kenger retire`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use kenger_cluster::state::{Command, Rejection, ResourceWrite, State, Typed};
use kenger_cluster::{AppSettings, ProposeError, RecentCrashes};
use kenger_types::inventory::{
    CommandRecord, DeployCommands, DeploymentRecord, SettingsDifference, TokenClaim,
};
use kenger_types::resource::{Descriptor, Kind, Quota, Scope, Visibility};
use kenger_types::text::shell_word;
use kenger_types::{ErrorCode, Host, Invalid, NamespaceName};
use serde::{Deserialize, Serialize};

use super::{Authorized, Result, current_state, propose, role};
use crate::access::Caller;
use crate::access::issued::IssuedToken;
use crate::api::Api;
use crate::error::HttpError;
use crate::token::{Role, TOKENS_MAX, TokenHash};

const COMMAND_MAX_BYTES: usize = 8 << 10;
/// Each attempt that fails means that another writer has succeeded, so this many machines can deploy concurrently.
const ATTEMPTS_MAX: usize = 32;

type Writes = Vec<Result<ResourceWrite, Invalid>>;

/// Has the name of its token. As a part of the token's record, a claim could make a revocation's compare-and-set fail.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredClaim {
    hash: TokenHash,
    claim: TokenClaim,
}

impl Kind for StoredClaim {
    const NAME: &str = "token-claim";
    const DESCRIPTOR: Descriptor = Descriptor::new(
        Scope::Cluster,
        Visibility::Internal,
        Quota { count: TOKENS_MAX as u64, bytes: 2 << 20 },
    );
}

pub(crate) async fn record_command(
    api: &Api,
    caller: &Authorized<role::Admin>,
    CommandRecord { ns, commands: added, .. }: CommandRecord,
) -> Result<()> {
    caller.check(&ns)?;
    added.values().try_for_each(|line| check_command("commands", line))?;

    update(api, caller, |state| {
        if added.is_empty() {
            let settings = api.member().app_settings_write(state, &ns, &AppSettings::new());
            return Ok(vec![ResourceWrite::delete::<DeployCommands>(ns.as_str()), settings]);
        }

        let mut commands = commands_in_use(state, &ns);
        commands.versions.extend(added.clone());
        Ok(vec![ResourceWrite::put(ns.as_str(), &commands)])
    })
    .await
}

pub(crate) async fn record_deployment(
    api: &Api,
    caller: &Authorized<role::Admin>,
    DeploymentRecord { ns, version, command, settings, overrides, .. }: DeploymentRecord,
) -> Result<SettingsDifference> {
    caller.check(&ns)?;
    caller.check_confidential()?;
    check_command("command", &command)?;

    let mut difference = SettingsDifference::default();
    let recorded = update(api, caller, |state| {
        let mut commands = commands_in_use(state, &ns);
        let mut stored = api.member().app_settings(state, &ns);
        stored.retain(|version, _| commands.versions.contains_key(version));

        difference = SettingsDifference::default();
        let old_command = commands.versions.insert(version.clone(), command.clone());
        if let Some(old) = stored.insert(version.clone(), settings.clone()) {
            difference = SettingsDifference::between(&old, &settings);
            for names in [&mut difference.removed, &mut difference.changed, &mut difference.added] {
                names.retain(|name| !overrides.contains(name));
            }
        } else if overrides.is_empty() && old_command.is_some_and(|old| old != command) {
            // Release 0.5 has stored only the line.
            difference.changed.push("the command line".to_owned());
        }
        if !difference.loses_nothing() {
            return Ok(Vec::new());
        }

        let crashes = ResourceWrite::put(ns.as_str(), &RecentCrashes::of(state, &ns).without(&version));
        let sealed = api.member().app_settings_write(state, &ns, &stored);
        Ok(vec![ResourceWrite::put(ns.as_str(), &commands), sealed, crashes])
    });
    recorded.await?;
    Ok(difference)
}

fn commands_in_use(state: &State, ns: &NamespaceName) -> DeployCommands {
    let in_use = state.versions_in_use(ns);
    let mut commands: DeployCommands =
        state.resource(ns.as_str()).map(|stored| stored.value).unwrap_or_default();
    commands.versions.retain(|version, _| in_use.contains(version));
    commands
}

fn check_command(field: &'static str, line: &str) -> Result<()> {
    if line.len() > COMMAND_MAX_BYTES || !is_command(line, "kenger deploy ") {
        let message =
            format!("each must be one `kenger deploy` command of at most {COMMAND_MAX_BYTES} bytes");
        return Err(HttpError::invalid(field, message));
    }
    Ok(())
}

/// The admin of one namespace writes the line, and root pastes it into a shell. So it must consist of [`shell_word`]s.
pub(super) fn is_command(line: &str, program: &str) -> bool {
    let mut is_quoted = false;
    let mut chars = line.chars();
    while let Some(char) = chars.next() {
        match char {
            '\'' => is_quoted = !is_quoted,
            _ if is_quoted || char == ' ' || shell_word(&char.to_string()).len() == 1 => {}
            '\\' if chars.next() == Some('\'') => {}
            _ => return false,
        }
    }
    !is_quoted && line.starts_with(program)
}

pub(crate) async fn claim(api: &Api, caller: &Authorized<role::Read>, claim: TokenClaim) -> Result<()> {
    update(api, caller, |state| claim_writes(api, caller, state, claim.clone())).await
}

fn claim_writes(api: &Api, caller: &Caller, state: &State, claim: TokenClaim) -> Result<Writes> {
    let name = caller.name();
    let own = state.resource::<IssuedToken>(name).filter(|token| {
        caller.token_hash() == Some(token.value.hash) && token.value.terms.rights.role != Role::Read
    });
    let Some(Typed { value: mut token, record }) = own.filter(|_| caller.session().is_none()) else {
        let message = "a machine can claim only an issued token with the role register, gateway or admin";
        return Err(HttpError::new(ErrorCode::PermissionDenied, message));
    };

    if claim.revoke {
        token.terms.revoked_at = Some(api.member().cluster_time());
        return Ok(vec![Ok(super::token::put(name, &token, record.mod_revision)?)]);
    }

    let active = active_claims(api, state);
    if active.get(name) == Some(&claim) {
        return Ok(Vec::new());
    }
    let stored = state.resource_records(StoredClaim::NAME).map(|record| record.key.name.as_str());
    let ended = stored.filter(|other| *other != name && !active.contains_key(*other));
    let mut writes: Vec<_> = ended.map(ResourceWrite::delete::<StoredClaim>).collect();
    writes.push(ResourceWrite::put(name, &StoredClaim { hash: token.hash, claim }));
    Ok(writes)
}

pub(crate) async fn claims(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    (): (),
) -> Result<BTreeMap<String, TokenClaim>> {
    Ok(active_claims(api, &*current_state(api, caller).await?))
}

/// Returns the machine of a token, unless that is the only one.
pub(super) fn claimed_machine(state: &State, token: &str) -> Option<Host> {
    let machine = state.resource::<StoredClaim>(token)?.value.claim.machine;
    (machine.address() != Some(Ipv4Addr::LOCALHOST.into())).then_some(machine)
}

fn active_claims(api: &Api, state: &State) -> BTreeMap<String, TokenClaim> {
    let now = api.member().cluster_time();
    let active = |Typed { value, record }: Typed<StoredClaim>| {
        let name = record.key.name.as_str();
        let token = state.resource::<IssuedToken>(name)?.value;
        (token.hash == value.hash && token.end(now).is_none()).then(|| (name.to_owned(), value.claim))
    };
    state.resources().filter_map(active).collect()
}

/// Commits the writes that `plan` derives from the current state. Plans again if one of these resources changes meanwhile.
pub(super) async fn update(
    api: &Api,
    caller: &Caller,
    mut plan: impl FnMut(&State) -> Result<Writes>,
) -> Result<()> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let state = current_state(api, caller).await?;
        let writes: Result<Vec<_>, _> = plan(&state)?.into_iter().collect();
        if writes.as_ref().is_ok_and(Vec::is_empty) {
            return Ok(());
        }

        let writes = writes.map_err(|Invalid(why)| HttpError::new(ErrorCode::Conflict, why))?;
        let command = Command::write_resources(writes.into_iter().map(|write| {
            let seen = state.resource_record(&write.key).map(|record| record.mod_revision);
            write.if_revision(seen.unwrap_or_default())
        }));
        match propose(api, caller, command).await {
            Ok(_) => return Ok(()),
            Err(ProposeError::Rejected(Rejection::ResourceChanged { .. })) if attempts < ATTEMPTS_MAX => {}
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_may_have_any_argument_but_no_second_command() {
        let is_deploy_command = |line: &str| is_command(line, "kenger deploy ");
        for word in ["app:app", "", "it's", "a && exec b \"$PORT\"", "two\nlines", "é", r"'\''", "\\"] {
            assert!(is_deploy_command(&format!("kenger deploy shop -- {}", shell_word(word))), "{word}");
        }
        for rest in ["a; b", "$(b)", "a\nb", "'open", r"\' ; b \'", r"'\'; b", "a > b", "a\\"] {
            assert!(!is_deploy_command(&format!("kenger deploy shop -- {rest}")), "{rest}");
        }
        assert!(!is_deploy_command("true"));
    }
}
