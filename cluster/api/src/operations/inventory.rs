//! Stores the commands and settings of applications for `kenger restore`, and the machines of tokens for `kenger retire`.

use std::collections::BTreeMap;

use kenger_cluster::state::{Command, ResourceWrite, Schema, State, Typed};
use kenger_cluster::{AppSettings, ProposeError};
use kenger_types::inventory::{
    CommandRecord, DeployCommands, DeploymentRecord, SettingsDifference, TokenClaim,
};
use kenger_types::resource::{Descriptor, Kind, Quota, Scope, Visibility};
use kenger_types::text::shell_word;
use kenger_types::{ErrorCode, Invalid, NamespaceName};
use serde::{Deserialize, Serialize};

use super::{Authorized, Result, current_state, propose, role};
use crate::access::Caller;
use crate::access::issued::IssuedToken;
use crate::api::Api;
use crate::error::HttpError;
use crate::problems::crashes::RecentCrashes;
use crate::restore::versions_in_use;
use crate::token::{Role, TOKENS_MAX, TokenHash};

const COMMAND_MAX_BYTES: usize = 8 << 10;

/// Has the name of its token. As a part of the token's record, a claim could make a revocation's compare-and-set fail.
#[derive(Serialize, Deserialize)]
struct StoredClaim {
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

    let state = current_state(api, caller).await?;
    if added.is_empty() {
        let settings = api.member().app_settings_write(&state, &ns, &AppSettings::new());
        return write(api, caller, [ResourceWrite::delete::<DeployCommands>(ns.as_str()), settings]).await;
    }

    let mut commands = commands_in_use(&state, &ns);
    commands.versions.extend(added);
    write(api, caller, [ResourceWrite::put(ns.as_str(), &commands)]).await
}

pub(crate) async fn record_deployment(
    api: &Api,
    caller: &Authorized<role::Admin>,
    DeploymentRecord { ns, version, command, settings, overrides, .. }: DeploymentRecord,
) -> Result<SettingsDifference> {
    caller.check(&ns)?;
    caller.check_confidential()?;
    check_command("command", &command)?;
    let state = current_state(api, caller).await?;
    // An earlier member would not reseal the settings when the peer secret is rotated.
    if state.schema() < Schema::V6 {
        return Err(ProposeError::Unsupported.into());
    }

    let mut commands = commands_in_use(&state, &ns);
    let mut stored = api.member().app_settings(&state, &ns);
    stored.retain(|version, _| commands.versions.contains_key(version));

    let mut difference = SettingsDifference::default();
    let old_command = commands.versions.insert(version.clone(), command.clone());
    if let Some(old) = stored.get(&version) {
        difference = SettingsDifference::between(old, &settings);
        for names in [&mut difference.removed, &mut difference.changed, &mut difference.added] {
            names.retain(|name| !overrides.contains(name));
        }
    } else if overrides.is_empty() && old_command.is_some_and(|old| old != command) {
        // Release 0.5 has stored only the line.
        difference.changed.push("the command line".to_owned());
    }

    if difference.loses_nothing() {
        let crashes = ResourceWrite::put(ns.as_str(), &RecentCrashes::of(&state, &ns).without(&version));
        stored.insert(version, settings);
        let sealed = api.member().app_settings_write(&state, &ns, &stored);
        write(api, caller, [ResourceWrite::put(ns.as_str(), &commands), sealed, crashes]).await?;
    }
    Ok(difference)
}

fn commands_in_use(state: &State, ns: &NamespaceName) -> DeployCommands {
    let in_use = versions_in_use(state, ns);
    let mut commands: DeployCommands =
        state.resource(ns.as_str()).map(|stored| stored.value).unwrap_or_default();
    commands.versions.retain(|version, _| in_use.contains(version));
    commands
}

fn check_command(field: &'static str, line: &str) -> Result<()> {
    if line.len() > COMMAND_MAX_BYTES || !is_deploy_command(line) {
        let message =
            format!("each must be one `kenger deploy` command of at most {COMMAND_MAX_BYTES} bytes");
        return Err(HttpError::invalid(field, message));
    }
    Ok(())
}

/// The admin of one namespace writes the line, and root pastes it into a shell. So it must consist of [`shell_word`]s.
fn is_deploy_command(line: &str) -> bool {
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
    !is_quoted && line.starts_with("kenger deploy ")
}

pub(crate) async fn claim(api: &Api, caller: &Authorized<role::Read>, claim: TokenClaim) -> Result<()> {
    let state = current_state(api, caller).await?;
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
        return write(api, caller, [Ok(super::token::put(name, &token, record.mod_revision)?)]).await;
    }

    let active = active_claims(api, &state);
    if active.get(name) == Some(&claim) {
        return Ok(());
    }
    let stored = state.resource_records(StoredClaim::NAME).map(|record| record.key.name.as_str());
    let ended = stored.filter(|other| *other != name && !active.contains_key(*other));
    let mut writes: Vec<_> = ended.map(ResourceWrite::delete::<StoredClaim>).collect();
    writes.push(ResourceWrite::put(name, &StoredClaim { hash: token.hash, claim }));
    write(api, caller, writes).await
}

pub(crate) async fn claims(
    api: &Api,
    caller: &Authorized<role::ClusterAdmin>,
    (): (),
) -> Result<BTreeMap<String, TokenClaim>> {
    Ok(active_claims(api, &*current_state(api, caller).await?))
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

pub(super) async fn write(
    api: &Api,
    caller: &Caller,
    writes: impl IntoIterator<Item = Result<ResourceWrite, Invalid>>,
) -> Result<()> {
    if api.member().state().schema() < Schema::V5 {
        return Err(HttpError::new(ErrorCode::Conflict, "this requires release 0.5 on all members"));
    }

    let writes: Result<Vec<_>, _> = writes.into_iter().collect();
    let writes = writes.map_err(|Invalid(why)| HttpError::new(ErrorCode::Conflict, why))?;
    propose(api, caller, Command::write_resources(writes)).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_may_have_any_argument_but_no_second_command() {
        for word in ["app:app", "", "it's", "a && exec b \"$PORT\"", "two\nlines", "é", r"'\''", "\\"] {
            assert!(is_deploy_command(&format!("kenger deploy shop -- {}", shell_word(word))), "{word}");
        }
        for rest in ["a; b", "$(b)", "a\nb", "'open", r"\' ; b \'", r"'\'; b", "a > b", "a\\"] {
            assert!(!is_deploy_command(&format!("kenger deploy shop -- {rest}")), "{rest}");
        }
        assert!(!is_deploy_command("true"));
    }
}
