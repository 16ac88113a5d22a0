//! The command `config import`. It validates the whole file, and then writes one entry after another.

mod consul;
mod nacos;

use std::collections::BTreeMap;

use kenger_sdk::{Client, ConfigQuery};
use kenger_types::api::{ConfigAdd, ConfigUpdate};
use kenger_types::config::{ConfigEntry, ConfigValue};
use kenger_types::limits::{CONFIG_MAX_BYTES, CONFIG_MAX_ENTRIES};
use kenger_types::{ConfigKey, Description};
use serde_json::json;

use crate::args::ConfigImportArgs;
use crate::error::CommandError;
use crate::input;
use crate::output::Output;

/// Enough for a full store as base64 in UTF-16. Also bounds the unpacked size of a zip file.
const FILE_MAX_BYTES: u64 = 4 * CONFIG_MAX_BYTES;

type Parsed<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Stored = BTreeMap<ConfigKey, ConfigEntry>;

struct Entry {
    key: ConfigKey,
    value: ConfigValue,
    description: Description,
}

pub(super) async fn run(client: &Client, args: ConfigImportArgs, output: Output) -> Result<(), CommandError> {
    let bytes = input::read_bytes(&args.file, FILE_MAX_BYTES)?;
    let query = ConfigQuery { page_size: Some(CONFIG_MAX_ENTRIES), ..ConfigQuery::default() };
    let page = client.config(&query).await?.data;
    let stored: Stored = page.items.into_iter().map(|it| (it.key.clone(), it)).collect();
    let entries = parse(&bytes, args.nacos_namespace.as_deref(), &stored)
        .map_err(|error| CommandError::Usage(format!("{}: {error}", input::name(&args.file))))?;
    // Such an entry would look new, whether or not it exists.
    if let Some(prefixes) = &page.readable_prefixes
        && let Some(text) = entries.iter().find_map(|entry| prefixes.explain(entry.key.as_str()))
    {
        return Err(CommandError::Denied(format!("{text}, so nothing was changed")));
    }

    let (mut changes, unchanged): (Vec<_>, _) = entries.iter().partition(|entry| entry.differs_from(&stored));
    let (replaced, added): (Vec<_>, _) =
        changes.iter().map(|entry| &entry.key).partition(|key| stored.contains_key(*key));
    let data =
        json!({"dry_run": args.dry_run, "added": added, "replaced": replaced, "unchanged": unchanged.len()});
    let lines =
        added.iter().map(|key| format!("+ {key}\n")).chain(replaced.iter().map(|key| format!("~ {key}\n")));
    let mut text: String = lines.collect();
    text += &format!("{} added, {} replaced, {} unchanged", added.len(), replaced.len(), unchanged.len());
    if args.dry_run {
        let hint = if replaced.is_empty() || args.overwrite { "" } else { "; replacing needs --overwrite" };
        return output.answer(&data, || format!("{text} (dry run{hint})\n"));
    }
    if let Some(key) = replaced.first().filter(|_| !args.overwrite) {
        return Err(CommandError::Conflict(format!(
            "{key:?} differs from the file, so nothing was changed; --dry-run lists such entries, and --overwrite replaces them"
        )));
    }

    // Entries that shrink make room for the others.
    changes.sort_by_cached_key(|entry| entry.bytes() > stored.get(&entry.key).map_or(0, stored_bytes));
    for (done, entry) in changes.iter().enumerate() {
        entry.write(client, &stored).await.inspect_err(|_| {
            output.remark(&format!(
                "stopped at {:?} after {done} of {} changes; repeat the command to continue",
                entry.key,
                changes.len()
            ));
        })?;
    }
    output.done(&data, || text)
}

/// Returns the file's entries, ordered by key, if all of them fit into the store.
fn parse(bytes: &[u8], nacos_namespace: Option<&str>, stored: &Stored) -> Parsed<Vec<Entry>> {
    let mut entries = match (bytes.starts_with(b"PK"), nacos_namespace) {
        (true, namespace) => nacos::parse(bytes, namespace.unwrap_or("public"))?,
        (false, None) => consul::parse(bytes, stored)?,
        (false, Some(_)) => return Err("not a zip file, so --nacos-namespace does not apply".into()),
    };
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    if let Some(pair) = entries.windows(2).find(|pair| pair[0].key == pair[1].key) {
        return Err(format!("{:?} appears twice", pair[0].key).into());
    }

    let mut sizes: BTreeMap<_, _> = stored.iter().map(|(key, entry)| (key, stored_bytes(entry))).collect();
    sizes.extend(entries.iter().map(|entry| (&entry.key, entry.bytes())));
    for (total, max, unit) in
        [(sizes.len(), CONFIG_MAX_ENTRIES, "entries"), (sizes.values().sum(), CONFIG_MAX_BYTES, "bytes")]
    {
        if total as u64 > max {
            return Err(format!("the configuration would have {total} {unit}; the limit is {max}").into());
        }
    }
    Ok(entries)
}

fn stored_bytes(entry: &ConfigEntry) -> usize {
    entry.key.as_str().len() + entry.value.to_string().len() + entry.description.as_str().len()
}

impl Entry {
    fn bytes(&self) -> usize {
        self.key.as_str().len() + self.value.json().len() + self.description.as_str().len()
    }

    fn differs_from(&self, stored: &Stored) -> bool {
        stored
            .get(&self.key)
            .is_none_or(|it| it.value != self.value.value() || it.description != self.description)
    }

    /// Fails if the entry has changed since it was listed.
    async fn write(&self, client: &Client, stored: &Stored) -> Result<ConfigEntry, kenger_sdk::Error> {
        let description = Some(self.description.clone());
        let Some(before) = stored.get(&self.key) else {
            let add = ConfigAdd::new(self.key.clone(), self.value.value(), self.value.value_type());
            return client.add_config(&ConfigAdd { description, ..add }).await;
        };
        let update = ConfigUpdate {
            id: Some(before.id),
            key: None,
            value: Some(self.value.value()),
            value_type: Some(self.value.value_type()),
            description,
            if_revision: Some(before.mod_revision),
        };
        client.update_config(&update).await
    }
}
