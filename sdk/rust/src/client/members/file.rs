//! The file that keeps the members' addresses across restarts. It is a cache: no problem with it is an error.

use std::path::{Path, PathBuf};
use std::{fs, io};

use kenger_types::{Invalid, parse};
use serde::{Deserialize, Serialize};

use crate::Endpoint;

/// Each address is `HOST:PORT`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Content {
    /// The configured endpoints of the client that wrote the file.
    learned_from: Vec<String>,
    members: Vec<String>,
}

pub(super) struct MembersFile {
    path: PathBuf,
    /// What was last read or written.
    content: Content,
    /// The last write failed, which has been logged.
    is_failing: bool,
}

impl MembersFile {
    pub(super) fn open(path: PathBuf, configured: &[Endpoint]) -> Self {
        let content = read(&path, configured).unwrap_or_else(|error| {
            tracing::warn!(%error, "ignoring the members file");
            Content::default()
        });
        Self { path, content, is_failing: false }
    }

    pub(super) fn members(&self) -> Vec<Endpoint> {
        super::parse(&self.content.members)
    }

    /// Replaces the file if its content would change.
    pub(super) async fn store(&mut self, configured: &[Endpoint], members: &[Endpoint]) {
        let content = Content { learned_from: authorities(configured), members: authorities(members) };
        if content == self.content {
            return;
        }

        let path = self.path.clone();
        let written = tokio::task::spawn_blocking(move || write(&path, &content).map(|()| content)).await;
        match written.unwrap_or_else(|error| Err(error.into())) {
            Ok(content) => {
                self.content = content;
                self.is_failing = false;
            }
            Err(_) if self.is_failing => {}
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "cannot write the members file; a restart will forget the members");
                self.is_failing = true;
            }
        }
    }
}

fn read(path: &Path, configured: &[Endpoint]) -> Result<Content, Invalid> {
    if matches!(path.try_exists(), Ok(false)) {
        return Ok(Content::default());
    }
    let invalid = |why: &str| Invalid(format!("{}: {why}", path.display()));
    let content: Content =
        serde_json::from_str(&parse::read_text(path)?).map_err(|error| invalid(&error.to_string()))?;

    // A client that was moved to another cluster must not fall back to the previous one.
    let is_known =
        |address: &String| content.learned_from.contains(address) || content.members.contains(address);
    if !authorities(configured).iter().any(is_known) {
        return Err(invalid("it has none of the configured endpoints, so it may describe another cluster"));
    }
    Ok(content)
}

fn write(path: &Path, content: &Content) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    kenger_atomic_file::replace(path, format!("{}\n", serde_json::to_string(content)?).as_bytes())
}

fn authorities(endpoints: &[Endpoint]) -> Vec<String> {
    endpoints.iter().map(|endpoint| endpoint.authority().to_owned()).collect()
}
