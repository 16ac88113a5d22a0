//! Asks Compose what `up` would do. It decides by hashes that are internal to it, so only its dry run tells.

use std::collections::BTreeSet;

use super::arguments::{LOCAL_IMAGE, UP};
use super::host::Host;
use super::model::Model;
use crate::Result;

pub(crate) struct DryRun {
    /// If not, the events are incomplete.
    pub(crate) has_succeeded: bool,
    words: Vec<String>,
}

impl DryRun {
    /// It takes the images as they are, because Compose 2.38 would really build them.
    pub(crate) async fn of_up(host: &Host, model: &Model, arguments: &[&str]) -> Result<Self> {
        let command =
            [&["--dry-run", "--progress=plain", "--ansi=never"], UP, &["--no-start"], LOCAL_IMAGE, arguments]
                .concat();
        let (code, output) = host.exchange("capture", &model.command(&command), "").await?;
        Ok(Self { has_succeeded: code == "0", words: output.split_whitespace().map(str::to_owned).collect() })
    }

    /// Returns the containers that would be replaced, or `None` if the dry run has failed.
    pub(crate) fn recreated(&self) -> Option<BTreeSet<String>> {
        self.has_succeeded.then(|| self.containers(&["Recreate"]).map(str::to_owned).collect())
    }

    pub(crate) fn creates_network(&self) -> bool {
        self.words.windows(3).any(|words| words[0] == "Network" && words[2] == "Creating")
    }

    /// Returns the names of the containers with one of these events, such as `Stopping`.
    pub(crate) fn containers(&self, events: &'static [&'static str]) -> impl Iterator<Item = &str> {
        let lines = self
            .words
            .windows(3)
            .filter(move |words| words[0] == "Container" && events.contains(&&*words[2]));
        lines.map(|words| words[1].as_str())
    }
}
