//! Generates secrets, and finds out whether a peer secret belongs to a cluster.

use std::path::Path;

use kenger_cluster::state::State;
use kenger_cluster::{Env, Inheritance, MemberConfig};

use crate::settings::{self, Arguments};

/// Returns a peer secret or a token. Members use 64 hexadecimal digits as a key, without stretching them.
pub(super) fn generate() -> String {
    format!("{:032x}{:032x}", Env::system().random_u128(), Env::system().random_u128())
}

/// Returns what a member that has only the peer secret in this file would get of the state's CA.
pub(crate) fn inheritance(file: &Path, state: &State) -> Result<Inheritance, String> {
    kenger_cluster::inheritance(&Env::system(), &member_with(file)?, state).map_err(|error| error.to_string())
}

/// Returns the settings of a member with the peer secret in this file.
pub(super) fn member_with(file: &Path) -> Result<MemberConfig, String> {
    let path = file.to_string_lossy();
    let flags = [("peer_secret_file", &*path), ("data_dir", "/nonexistent"), ("insecure_no_auth", "true")];
    // The image's variables name wildcard addresses, which are invalid without a member list.
    let addresses = [("listen_api", "127.0.0.1:5000"), ("listen_peer", "127.0.0.1:5001")];
    let loaded = Arguments::<settings::Member>::from_flags(&[&flags[..], &addresses].concat()).load();
    Ok(loaded.map_err(|mistakes| mistakes.to_string())?.config.member)
}
