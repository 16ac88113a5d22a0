//! A cluster of members in separate processes, with `kenger ctl` for it.

use std::ops::{Deref, DerefMut};
use std::process::Stdio;

use kenger_harness::{self as harness, Settings};
use serde_json::Value;
use tokio::process::Command;

use super::PATIENCE;

/// The only token. It has the role `admin`.
pub(crate) const TOKEN: &str = "token-of-the-test";

pub(crate) struct Cluster(harness::Cluster);

impl Deref for Cluster {
    type Target = harness::Cluster;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl Cluster {
    /// Starts members with the ids from 1 to `members`, and waits until each is ready.
    pub(crate) async fn start(members: u64) -> Self {
        Self::start_with(Settings { members, ..Settings::default() }).await
    }

    /// Clients are unpinned, as in earlier releases. The fault tests cover pinned ones.
    pub(crate) async fn start_with(settings: Settings) -> Self {
        Self(
            harness::Cluster::start(Settings { token: TOKEN.to_owned(), client_tls: false, ..settings })
                .await,
        )
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.ids().into_iter().map(|id| self.api_address(id)).collect()
    }

    /// Returns the command `kenger ctl LINE`.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = self.ctl_command(line);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut command = Command::from(command);
        command.kill_on_drop(true);
        command
    }

    /// Runs `kenger ctl LINE`. Returns exit code, standard output and standard error.
    pub(crate) async fn ctl(&self, line: &str) -> (i32, String, String) {
        let output =
            tokio::time::timeout(PATIENCE, self.command(line).output()).await.expect("in time").unwrap();
        (output.status.code().unwrap(), super::text(&output.stdout), super::text(&output.stderr))
    }

    /// Runs `kenger ctl LINE`, which must succeed. Returns its JSON, with the secrets that its token gets.
    pub(crate) async fn json(&self, line: &str) -> Value {
        let (code, out, err) = self.ctl(&format!("{line} -o json --show-secrets")).await;
        assert_eq!(code, 0, "{line}: {err}");
        serde_json::from_str(&out).unwrap()
    }
}
