//! The settings that the agent and a release share: their cluster, and a directory for their records.

use std::path::{Path, PathBuf};

use clap::Args;
use kenger_sdk::Client;
use kenger_types::parse;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::machine::layout::{Access, Layout, failed};
use crate::{CommandError, Result};

/// `docker-compose.server.yml` sets all of these.
#[derive(Args)]
pub(super) struct Context {
    #[arg(long, env = "KENGER_ENDPOINTS", hide = true)]
    endpoints: String,
    #[arg(long, env = "KENGER_TOKEN_FILE", hide = true)]
    token_file: PathBuf,
    #[arg(long, env = "KENGER_PIN_FILE", hide = true)]
    pin_file: Option<PathBuf>,
    #[arg(long, env = "KENGER_DATA_DIR", hide = true)]
    data_dir: PathBuf,
}

impl Context {
    pub(super) fn client(&self) -> Result<Client> {
        let mut builder = Client::builder().endpoints(parse::items(&self.endpoints));
        if let Some(path) = &self.pin_file {
            builder = builder.pin_file(path);
        }
        Ok(builder.token_file(&self.token_file).members_file(self.data_dir.join("members")).build()?)
    }

    pub(super) fn layout(&self) -> Layout {
        Layout::Directory(self.data_dir.clone())
    }

    /// Reads a record. A missing one has the default value.
    pub(super) fn record<T: DeserializeOwned + Default>(&self, name: &str) -> Result<Record<T>> {
        let path = self.data_dir.join(format!("{name}.json"));
        let value = if path.exists() { read(&path)? } else { T::default() };
        Ok(Record { layout: self.layout(), path, value })
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let json = std::fs::read(path).map_err(failed(path))?;
    serde_json::from_slice(&json)
        .map_err(|error| CommandError::Other(format!("{} is corrupt: {error}; delete it", path.display())))
}

/// A value that outlasts the process, in a JSON file.
pub(super) struct Record<T> {
    layout: Layout,
    path: PathBuf,
    value: T,
}

impl<T: Serialize + PartialEq> Record<T> {
    pub(super) fn get(&self) -> &T {
        &self.value
    }

    /// If the file cannot be written, this process still has the new value.
    pub(super) fn set(&mut self, value: T) -> Result<()> {
        if self.value == value {
            return Ok(());
        }
        self.value = value;
        let json = serde_json::to_string(&self.value).map_err(std::io::Error::other)?;
        self.layout.write(&self.path, &json, Access::Owner)
    }
}
