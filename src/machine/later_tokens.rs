//! Names the tokens that were issued after a backup, which its restore would lose.

use kenger_api::restore::CurrentTokens;
use kenger_cluster::backup::{BackupFile, ReplacedState};
use kenger_cluster::{Env, MemberConfig};
use kenger_deploy::Result;
use kenger_deploy::machine::layout::{Layout, Service};
use kenger_sdk::Consistency;
use kenger_types::Timestamp;
use kenger_types::config::API_TOKENS;

use super::owner::DirectoryOwner;
use crate::settings::{self, Arguments};

pub(crate) const NOTHING_TO_KEEP: &str = "--keep-tokens needs a data directory with a newer state of the backup's cluster, and this one has none; nothing was restored";

/// Returns the lines that tell the operator what happens to these tokens.
pub(crate) fn describe(tokens: &[String], is_kept: bool) -> Vec<String> {
    let fate = if is_kept { "kept" } else { "lost" };
    let mut lines: Vec<_> = tokens.iter().map(|token| format!("{fate:10}  {token}")).collect();
    let advice = match (is_kept, tokens.is_empty()) {
        (false, false) => {
            Some("their clients will be rejected. --keep-tokens keeps them, but only in the first restore")
        }
        (true, true) => Some(
            "there is none to keep. If an earlier restore has lost some, first roll that back, as docs/recovery.md describes",
        ),
        _ => None,
    };
    lines.extend(advice.map(|advice| format!("{:10}  {advice}", "tokens")));
    lines
}

/// Finds them without stopping this machine's member. `None` if it has no newer state that could be read.
pub(super) async fn find(layout: &Layout, backup: &BackupFile) -> Option<Vec<String>> {
    let env = Env::system();
    let settings =
        Arguments::<settings::Member>::from_file(layout.settings(Service::Member).to_str()?.to_owned());
    let MemberConfig { data_dir, store, .. } = settings.load().ok()?.config.member;
    let owner = DirectoryOwner::assume(&data_dir).ok()?;

    let current = if ReplacedState::check_unused(&env, &data_dir).is_ok() {
        let replaced = ReplacedState::read(&env, backup, &data_dir, store).await.ok()?;
        let newer = replaced.filter(ReplacedState::is_newer)?;
        CurrentTokens::of(newer.state(), Timestamp::from_unix_ms(env.unix_ms()))
    } else {
        drop(owner);
        ask_member(layout).await.ok()?
    };
    Some(current.missing_from(backup.state()))
}

/// The other members have been stopped, so there may be no leader.
async fn ask_member(layout: &Layout) -> Result<CurrentTokens> {
    let admin = layout.admin()?;
    let listed = admin.tokens(Consistency::Stale).await?.data;
    let entry = admin.config_entry_with(&API_TOKENS.parse()?, Consistency::Stale).await?.data;
    Ok(CurrentTokens { listed, api_tokens: entry.map(|entry| entry.value) })
}
