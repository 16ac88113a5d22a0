//! The command `config import`. It validates the whole file, and then writes one batch if that holds all changes.

mod consul;
mod formats;
mod nacos;

use std::collections::BTreeMap;

use kenger_sdk::{Client, ConfigQuery};
use kenger_types::api::{ConfigBatch, ConfigPut};
use kenger_types::config::{API_TOKENS, ConfigEntry, ConfigValue};
use kenger_types::limits::{CONFIG_BATCH_MAX_BYTES, CONFIG_MAX_BYTES, CONFIG_MAX_ENTRIES};
use kenger_types::{ConfigKey, Description, Invalid, Revision};
use serde_json::json;

use crate::args::ConfigImportArgs;
use crate::error::CommandError;
use crate::input;
use crate::output::Output;

/// Enough for a full store as base64 in UTF-16. Also bounds the unpacked size of a zip file.
const FILE_MAX_BYTES: u64 = 4 * CONFIG_MAX_BYTES;

type Parsed<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Stored = BTreeMap<ConfigKey, StoredEntry>;

struct StoredEntry {
    content: Content,
    mod_revision: Revision,
}

#[derive(PartialEq)]
struct Content {
    value: ConfigValue,
    description: Description,
}

/// An entry of the file.
struct Change<'a> {
    key: ConfigKey,
    before: Option<&'a StoredEntry>,
    after: Content,
}

pub(super) async fn run(client: &Client, args: ConfigImportArgs, output: Output) -> Result<(), CommandError> {
    let bytes = input::read_bytes(&args.file, FILE_MAX_BYTES)?;
    let query = ConfigQuery { page_size: Some(CONFIG_MAX_ENTRIES), ..ConfigQuery::default() };
    let page = client.config(&query).await?.data;
    let stored: Stored = page.items.into_iter().map(stored_entry).collect::<Result<_, _>>()?;

    let mut changes = formats::parse(&bytes, &args, &stored)
        .and_then(|puts| compare(puts, &stored, output))
        .map_err(|error| CommandError::Usage(format!("{}: {error}", input::name(&args.file))))?;
    // Such an entry would look new, whether or not it exists.
    if let Some(prefixes) = &page.readable_prefixes
        && let Some(text) = changes.iter().find_map(|change| prefixes.explain(change.key.as_str()))
    {
        return Err(CommandError::Denied(format!("{text}, so nothing was changed")));
    }

    let unchanged = changes.extract_if(.., |change| change.is_unchanged()).count();
    let keys =
        |is_new| Vec::from_iter(changes.iter().filter(|it| it.before.is_none() == is_new).map(|it| &it.key));
    let added = keys(true);
    let replaced = keys(false);
    let mut data =
        json!({"dry_run": args.dry_run, "added": added, "replaced": replaced, "unchanged": unchanged});
    let lines =
        added.iter().map(|key| format!("+ {key}\n")).chain(replaced.iter().map(|key| format!("~ {key}\n")));
    let mut text: String = lines.collect();
    text += &format!("{} added, {} replaced, {unchanged} unchanged", added.len(), replaced.len());

    let protected = replaced.first().filter(|_| !args.overwrite).map(|key| (*key).clone());
    if let Some(key) = protected.as_ref().filter(|_| !args.dry_run) {
        return Err(CommandError::Conflict(format!(
            "{key:?} differs from the file, so nothing was changed; --dry-run lists such entries, and --overwrite replaces them"
        )));
    }

    let batches = split(changes);
    if batches.len() > 1 {
        output.remark(&format!(
            "the changes need {} batches, so watchers will see a part of them before the rest",
            batches.len()
        ));
    }
    if args.dry_run {
        let hint = if protected.is_some() { "; replacing needs --overwrite" } else { "" };
        return output.answer(&data, || format!("{text} (dry run{hint})\n"));
    }

    let revisions = write(client, &batches, output).await?;
    data["revisions"] = json!(revisions);
    output.done(&data, || match revisions[..] {
        [revision] => format!("{text} (revision {revision})"),
        _ => text,
    })
}

fn stored_entry(entry: ConfigEntry) -> Result<(ConfigKey, StoredEntry), Invalid> {
    let value = ConfigValue::try_from((entry.value_type, entry.value.to_string()))?;
    let content = Content { value, description: entry.description };
    Ok((entry.key, StoredEntry { content, mod_revision: entry.mod_revision }))
}

/// Returns the file's entries, ordered by key, if all of them fit into the store.
fn compare<'a>(mut puts: Vec<ConfigPut>, stored: &'a Stored, output: Output) -> Parsed<Vec<Change<'a>>> {
    puts.sort_by(|a, b| a.key.cmp(&b.key));
    if let Some(pair) = puts.windows(2).find(|pair| pair[0].key == pair[1].key) {
        return Err(format!("{:?} appears twice", pair[0].key).into());
    }
    if puts.extract_if(.., |put| put.key.as_str() == API_TOKENS).count() > 0 {
        output.remark(&format!("{API_TOKENS} is left out, because it grants admin access"));
    }

    let change = |ConfigPut { key, value, description, .. }| {
        let before = stored.get(&key);
        let description =
            description.or_else(|| Some(before?.content.description.clone())).unwrap_or_default();
        Change { key, before, after: Content { value, description } }
    };
    let changes: Vec<_> = puts.into_iter().map(change).collect();

    let mut contents: BTreeMap<_, _> = stored.iter().map(|(key, entry)| (key, &entry.content)).collect();
    contents.extend(changes.iter().map(|change| (&change.key, &change.after)));
    let bytes = contents.iter().map(|(key, content)| key.as_str().len() + content.bytes()).sum();
    for (total, max, unit) in
        [(contents.len(), CONFIG_MAX_ENTRIES, "entries"), (bytes, CONFIG_MAX_BYTES, "bytes")]
    {
        if total as u64 > max {
            return Err(format!("the configuration would have {total} {unit}; the limit is {max}").into());
        }
    }
    Ok(changes)
}

/// Each batch fails if one of its entries has changed since it was listed.
fn split(mut changes: Vec<Change<'_>>) -> Vec<ConfigBatch> {
    // Entries that shrink make room for the others.
    changes.sort_by_key(|change| {
        change.before.is_none_or(|before| change.after.bytes() > before.content.bytes())
    });

    let mut batches = Vec::new();
    let mut put = Vec::new();
    let mut batch_bytes = 0;
    for Change { key, before, after } in changes {
        let versions = before.map(|before| &before.content).into_iter().chain([&after]);
        let bytes = ConfigBatch::write_bytes(&key, versions.map(|it| (&it.value, &it.description)));
        if batch_bytes + bytes > CONFIG_BATCH_MAX_BYTES {
            batches.push(std::mem::take(&mut put));
            batch_bytes = 0;
        }

        batch_bytes += bytes;
        let if_revision = Some(before.map_or(Revision(0), |before| before.mod_revision));
        put.push(ConfigPut { key, value: after.value, description: Some(after.description), if_revision });
    }
    batches.extend((!put.is_empty()).then_some(put));
    batches.into_iter().map(|put| ConfigBatch { put, ..ConfigBatch::default() }).collect()
}

async fn write(
    client: &Client,
    batches: &[ConfigBatch],
    output: Output,
) -> Result<Vec<Revision>, CommandError> {
    let total = batches.len();
    let mut revisions = Vec::new();
    for (done, batch) in batches.iter().enumerate() {
        let result = client.write_config(batch).await.inspect_err(|_| {
            if done > 0 {
                output.remark(&format!(
                    "stopped after {done} of {total} batches, which stay; once the cause is gone, repeat the command for the rest"
                ));
            }
        })?;
        if total > 1 {
            output.remark(&format!("wrote batch {} of {total} (revision {})", done + 1, result.revision));
        }
        revisions.push(result.revision);
    }
    Ok(revisions)
}

impl Content {
    fn bytes(&self) -> usize {
        self.value.json().len() + self.description.as_str().len()
    }
}

impl Change<'_> {
    fn is_unchanged(&self) -> bool {
        self.before.is_some_and(|before| before.content == self.after)
    }
}
