//! Keeps a restored backup from granting access that has been withdrawn since, and lists the access that it grants
//! or loses.

mod restrictions;
mod reverted;

use std::collections::{BTreeSet, HashSet};

use kenger_cluster::backup::{BackupFile, ReplacedState};
use kenger_cluster::state::{Command, ConfigWrite, ResourceWrite, State, Typed};
use kenger_types::config::{API_TOKENS, ConfigValue, ValueType};
use kenger_types::token::Rights;
use kenger_types::webhook::WebhookStatus;
use kenger_types::{Invalid, Timestamp};

pub use self::reverted::reverted;
use crate::access::api_tokens;
use crate::access::issued::{IssuedToken, TokenEnd};
use crate::access::session::Session;
use crate::operations::inventory::StoredClaim;
use crate::tls::TlsMode;
use crate::token::TOKENS_MAX;

/// Prepares a backup for its restore: ends all sessions, and closes what the replaced state has closed. Returns a line
/// about each thing that it has taken from that state.
///
/// # Errors
/// The backup's state rejects a change.
pub fn prepare(
    backup: &mut BackupFile,
    replaced: Option<&ReplacedState>,
    now: Timestamp,
) -> Result<Vec<String>, Invalid> {
    let mut closed = Vec::new();
    if backup.begin_restore(replaced, now.unix_ms())? {
        closed.push(
            "the CAs are those of the data directory; if the peer secret has changed too, the backup's certificate keys need \
             `previous_peer_secret`"
                .to_owned(),
        );
    }

    let sessions = backup.state().resources::<Session>();
    let mut writes: Vec<_> = sessions
        .map(|it| ResourceWrite::delete::<Session>(it.record.key.name.as_str()))
        .collect::<Result<_, _>>()?;

    for Typed { value: mut token, record } in backup.state().resources::<IssuedToken>() {
        let name = record.key.name.as_str();
        match replaced.filter(|_| token.final_end().is_none()).and_then(|it| later_end(name, &token, it, now))
        {
            Some(TokenEnd::Revoked(at)) => token.terms.revoked_at = Some(at),
            Some(TokenEnd::Expired(_)) => token.terms.expired = true,
            None => continue,
        }
        writes.push(ResourceWrite::put(name, &token)?);
        closed.push(describe(name, &token.terms.rights));
    }

    if let Some(newer) = replaced.filter(|replaced| replaced.is_newer()).map(ReplacedState::state) {
        writes.extend(later_ended_tokens(backup.state(), newer)?);
        let (routes, kept) = restrictions::keep(backup.state(), newer)?;
        writes.extend(routes);
        closed.extend(kept);

        if TlsMode::of(newer).required && !TlsMode::of(backup.state()).required {
            writes.push(ResourceWrite::put(TlsMode::RESOURCE, &TlsMode::of(newer))?);
            closed.push("plaintext (`tls require`)".to_owned());
        }
        for command in keep_secrets(backup.state(), newer) {
            backup.amend(command, now.unix_ms())?;
        }
        if let Some((command, removed)) = remove_api_tokens(backup.state(), newer)? {
            backup.amend(command, now.unix_ms())?;
            closed.push(format!("{removed} of the tokens in {API_TOKENS}"));
        }
    }

    backup.amend(Command::write_resources(writes), now.unix_ms())?;
    Ok(closed)
}

/// Returns a command for each entry that has become secret since the backup. Together they might exceed a batch.
fn keep_secrets(restored: &State, newer: &State) -> Vec<Command> {
    let marked = newer.config().filter(|later| later.is_secret);
    let unmarked =
        marked.filter_map(|later| restored.config_entry(later.key.as_str())).filter(|it| !it.is_secret);
    let writes = unmarked.map(|entry| ConfigWrite::put(&entry.key, &entry.value, None).marked(Some(true)));
    writes.map(|write| Command::WriteConfig { writes: vec![write] }).collect()
}

/// Returns a line about each active token that only the newer state has.
pub fn later_tokens(restored: &State, newer: &State, now: Timestamp) -> Vec<String> {
    let issued = issued_after(restored, newer, now).into_iter();
    let issued = issued.map(|token| describe(token.record.key.name.as_str(), &token.value.terms.rights));
    let listed = listed_after(restored, newer);
    issued.chain((listed > 0).then(|| format!("{listed} of the tokens in {API_TOKENS}"))).collect()
}

fn issued_after(restored: &State, newer: &State, now: Timestamp) -> Vec<Typed<IssuedToken>> {
    let is_later = |token: &Typed<IssuedToken>| {
        let earlier = restored.resource::<IssuedToken>(token.record.key.name.as_str());
        earlier.is_none_or(|earlier| earlier.value.created_at != token.value.created_at)
    };
    newer
        .resources::<IssuedToken>()
        .filter(|token| token.value.end(now).is_none() && is_later(token))
        .collect()
}

fn listed_after(restored: &State, newer: &State) -> usize {
    let known: HashSet<_> = api_tokens::hashes(restored).into_iter().collect();
    api_tokens::hashes(newer).iter().filter(|hash| !known.contains(hash)).count()
}

/// After [`prepare`], adds the active tokens that only the newer state has. Machines keep their claims, by which
/// `kenger retire` finds their tokens.
///
/// # Errors
/// The backup's state rejects a change.
pub fn keep_tokens(backup: &mut BackupFile, newer: &State, now: Timestamp) -> Result<(), Invalid> {
    let restored = backup.state();
    let later = issued_after(restored, newer, now);
    let names: BTreeSet<_> = later.iter().map(|token| token.record.key.name.as_str()).collect();

    let mut writes = Vec::new();
    for name in &names {
        writes.extend(newer.resource::<IssuedToken>(name).map(|it| ResourceWrite::put(name, &it.value)));
        writes.extend(newer.resource::<StoredClaim>(name).map(|it| ResourceWrite::put(name, &it.value)));
    }

    // As for a new token, ended ones make room.
    let others =
        || restored.resources::<IssuedToken>().filter(|it| !names.contains(it.record.key.name.as_str()));
    let excess = (others().count() + names.len()).saturating_sub(TOKENS_MAX);
    for ended in others().filter(|token| token.value.end(now).is_some()).take(excess) {
        let name = ended.record.key.name.as_str();
        writes
            .extend([ResourceWrite::delete::<IssuedToken>(name), ResourceWrite::delete::<StoredClaim>(name)]);
    }
    let mut commands = vec![Command::write_resources(writes.into_iter().collect::<Result<Vec<_>, _>>()?)];

    // `prepare` has removed all that the newer list lacks.
    if let Some(entry) = newer.config_entry(API_TOKENS).filter(|_| listed_after(restored, newer) > 0) {
        let writes = vec![ConfigWrite::put(&entry.key, &entry.value, Some(&entry.description))];
        commands.push(Command::WriteConfig { writes });
    }
    commands.into_iter().try_for_each(|command| backup.amend(command, now.unix_ms()))
}

/// Returns a line about each kind of access that a cluster with this state grants.
pub fn open_access(state: &State, now: Timestamp) -> Vec<String> {
    let active = state.resources::<IssuedToken>().filter(|token| token.value.end(now).is_none());
    let mut open: Vec<_> =
        active.map(|token| describe(token.record.key.name.as_str(), &token.value.terms.rights)).collect();

    let listed = api_tokens::hashes(state).len();
    open.extend((listed > 0).then(|| format!("{listed} of the tokens in {API_TOKENS}")));
    open.extend((!TlsMode::of(state).required).then(|| "plaintext (`tls require` is off)".to_owned()));

    let webhook = state.resource::<WebhookStatus>(WebhookStatus::RESOURCE);
    open.extend(webhook.map(|webhook| format!("the webhook to {}", webhook.value.origin)));
    open
}

/// Returns whether a state has an issued token of this name.
pub fn has_token(state: &State, name: &str) -> bool {
    state.resource::<IssuedToken>(name).is_some()
}

fn describe(name: &str, rights: &Rights) -> String {
    if rights.invites.is_empty() {
        format!("token {name:?} ({})", rights.role)
    } else {
        format!("invitation {name:?}")
    }
}

/// Returns how a token of the backup has ended, as far as the replaced state knows.
fn later_end(name: &str, token: &IssuedToken, replaced: &ReplacedState, now: Timestamp) -> Option<TokenEnd> {
    let state = replaced.state();
    let is_forgotten = match state.resource::<IssuedToken>(name).map(|later| later.value) {
        Some(later) if later.hash == token.hash => return later.final_end(),
        Some(later) => match later.predecessors.iter().find(|(hash, _)| *hash == token.hash) {
            Some((_, end)) => return Some(*end),
            None => later.created_at > token.created_at,
        },
        // Only a full table deletes records. In another, the token was lost by the restore of an older backup.
        None => state.resources::<IssuedToken>().count() >= TOKENS_MAX,
    };
    (is_forgotten && replaced.is_newer()).then_some(TokenEnd::Revoked(now))
}

/// Copies the tokens that were issued and ended after the backup, for the case that a later backup is restored next.
fn later_ended_tokens(restored: &State, newer: &State) -> Result<Vec<ResourceWrite>, Invalid> {
    let room = TOKENS_MAX.saturating_sub(restored.resources::<IssuedToken>().count());
    let ended = newer.resources::<IssuedToken>().filter(|token| token.value.final_end().is_some());
    let unknown = ended.filter(|token| restored.resource_record(&token.record.key).is_none());
    unknown.take(room).map(|token| ResourceWrite::put(token.record.key.name.as_str(), &token.value)).collect()
}

/// Returns the command that removes the tokens that `newer` does not list, and their number.
fn remove_api_tokens(restored: &State, newer: &State) -> Result<Option<(Command, usize)>, Invalid> {
    let valid: HashSet<_> = api_tokens::hashes(newer).into_iter().collect();
    let (kept, removed): (Vec<_>, Vec<_>) =
        api_tokens::hashes(restored).into_iter().partition(|hash| valid.contains(hash));
    let Some(entry) = restored.config_entry(API_TOKENS).filter(|_| !removed.is_empty()) else {
        return Ok(None);
    };

    let value = ConfigValue::new(ValueType::Json, &kept.into_iter().map(api_tokens::list_item).collect())?;
    Ok(Some((
        Command::UpdateConfig { id: entry.id, value, description: None, if_revision: None, is_secret: None },
        removed.len(),
    )))
}
