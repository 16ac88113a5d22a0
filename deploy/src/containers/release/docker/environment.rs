//! What a resolved model lacks: the project's directory, and the variables that Compose looks up only as it creates a container.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Map, Value, json};

use super::host::Host;
use crate::Result;
use crate::containers::release::request::ComposeFlags;

/// The settings in `.env` that affect a container or a command, but not the model.
const SETTINGS: [&str; 3] = ["COMPOSE_COMPATIBILITY", "COMPOSE_IGNORE_ORPHANS", "DOCKER_DEFAULT_PLATFORM"];
const FILES: &str = "COMPOSE_FILE";
const SEPARATOR: &str = "COMPOSE_PATH_SEPARATOR";
/// The sections whose entries can name a variable.
const SOURCES: [&str; 2] = ["configs", "secrets"];

pub(super) struct Environment {
    pub(super) directory: String,
    values: BTreeMap<String, String>,
}

impl Environment {
    /// Follows Compose: without a flag, `.env` in the current directory can name a file in another one, whose `.env` adds to it.
    pub(super) async fn read(host: &Host, flags: &ComposeFlags, config: &Value) -> Result<Self> {
        let sources = SOURCES.iter().filter_map(|section| config[section].as_object()).flatten();
        let variables = sources.filter_map(|(_, source)| source["environment"].as_str());
        // Other names cannot be interpolated.
        let is_word =
            |name: &&str| name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        let names = BTreeSet::from_iter(variables.filter(is_word).chain(SETTINGS).chain([FILES, SEPARATOR]));

        if let Some(directory) =
            flags.project_directory.clone().or(flags.file.first().map(|file| parent(file)))
        {
            return Ok(Self { values: look_up(host, flags, &directory, &names).await?, directory });
        }

        let mut values = look_up(host, flags, ".", &names).await?;
        let separator = values.get(SEPARATOR).filter(|value| !value.is_empty()).map_or(":", String::as_str);
        let directory = match values.get(FILES).and_then(|files| files.split(separator).next()) {
            Some(file) => parent(file),
            None => host.request("locate", &[], "").await?,
        };
        if directory != "." {
            let mut own = look_up(host, flags, &directory, &names).await?;
            own.append(&mut values);
            values = own;
        }
        Ok(Self { directory, values })
    }

    /// Gives later commands these values in place of any file of variables.
    pub(super) async fn freeze(&self, host: &Host, config: &mut Value) -> Result<()> {
        let mut variables = vec!["COMPOSE_DISABLE_ENV_FILE=1".to_owned(), "COMPOSE_ENV_FILES=".to_owned()];
        variables
            .extend(SETTINGS.iter().filter_map(|name| Some(format!("{name}={}", self.values.get(*name)?))));

        for section in SOURCES {
            for (_, source) in config.get_mut(section).and_then(Value::as_object_mut).into_iter().flatten() {
                let name = source["environment"].as_str().unwrap_or_default();
                if let Some(value) = self.values.get(name) {
                    // The user's name may be one of the script's.
                    let name = format!("KENGER_VALUE_{name}");
                    variables.push(format!("{name}={value}"));
                    source["environment"] = json!(name);
                }
            }
        }

        for variable in variables {
            host.export(&variable).await?;
        }
        Ok(())
    }
}

/// Returns the variables that are set. Compose itself interpolates them, so the syntax of its files is not parsed here.
async fn look_up(
    host: &Host,
    flags: &ComposeFlags,
    directory: &str,
    names: &BTreeSet<&str>,
) -> Result<BTreeMap<String, String>> {
    let question = |name: &&str| ((*name).to_owned(), json!(format!("${{{name}+=}}${{{name}-}}")));
    let labels = Map::from_iter(names.iter().map(question));
    host.set_input(&json!({"name": "kenger", "services": {"query": {"image": "none", "labels": labels}}}))
        .await?;

    let mut command = vec!["compose", "--file=-", "--project-directory", directory];
    command.extend(flags.env_file.iter().flat_map(|file| ["--env-file", file]));
    command.extend(["config", "--format=json"]);
    let config = host.compose_json(&command).await?;

    let value = |name: &&str| {
        let text = config["services"]["query"]["labels"][name].as_str()?.strip_prefix('=')?;
        Some(((*name).to_owned(), text.replace("$$", "$")))
    };
    Ok(names.iter().filter_map(value).collect())
}

/// A remote file has no directory.
fn parent(file: &str) -> String {
    let parent = Path::new(file).parent().and_then(Path::to_str);
    parent.filter(|parent| !parent.is_empty() && !file.contains("://")).unwrap_or(".").to_owned()
}
