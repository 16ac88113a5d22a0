//! The command `config batch`.

use std::collections::BTreeSet;
use std::path::Path;

use kenger_sdk::Client;
use kenger_types::api::{ConfigBatch, ConfigPut, ConfigRemoval};
use kenger_types::config::{ConfigValue, typed_value};
use kenger_types::limits::BATCH_BODY_MAX_BYTES;
use kenger_types::{Invalid, parse};

use super::type_of_new;
use crate::args::ConfigBatchArgs;
use crate::error::CommandError;
use crate::input;
use crate::output::{Output, count};

pub(super) async fn run(client: &Client, args: ConfigBatchArgs, output: Output) -> Result<(), CommandError> {
    let batch = match &args.file {
        Some(file) => read(file)?,
        None => from_flags(client, args).await?,
    };

    let result = client.write_config(&batch).await?;
    // It may have been meant as a pattern or a list.
    let changed = BTreeSet::from_iter(&result.changed);
    for missing in batch.delete.iter().filter(|removal| !changed.contains(&removal.key)) {
        output.remark(&format!("there was no key {:?} to delete", missing.key));
    }
    output.done(&result, || match result.changed.len() {
        0 => "nothing has changed".to_owned(),
        changed => format!("{} changed (revision {})", count(changed as u64, "key"), result.revision),
    })
}

fn read(file: &Path) -> Result<ConfigBatch, Invalid> {
    let text = input::read_up_to(file, BATCH_BODY_MAX_BYTES as u64)?;
    let parse = || {
        // serde would read a list as the fields of the batch.
        if !text.trim_start().starts_with('{') {
            return Err(Invalid(
                "expected a JSON object with put and delete; `config import` reads exports".to_owned(),
            ));
        }
        parse::check_json_item_sizes(&text, 2)?;
        let batch = serde_json::from_str(&text).map_err(|error| Invalid(error.to_string()))?;
        parse::check_lossless(&text).map(|()| batch)
    };
    parse().map_err(|error| Invalid(format!("{}: {error}", input::name(file))))
}

async fn from_flags(client: &Client, args: ConfigBatchArgs) -> Result<ConfigBatch, CommandError> {
    let mut batch = ConfigBatch::default();
    for (key, text) in args.set {
        let value_type = match client.config_entry(&key).await? {
            Some(entry) => entry.value_type,
            None => type_of_new(&key, &text)?,
        };
        let value = typed_value(value_type, text).and_then(|value| ConfigValue::new(value_type, &value));
        let value = value.map_err(|error| Invalid(format!("{key:?}: {error}")))?;
        batch.put.push(ConfigPut { secret: args.secret, ..ConfigPut::new(key, value) });
    }
    batch.delete.extend(args.delete.into_iter().map(ConfigRemoval::new));

    for (key, revision) in args.if_revision {
        let puts = batch.put.iter_mut().map(|put| (&put.key, &mut put.if_revision));
        let mut writes = puts.chain(batch.delete.iter_mut().map(|it| (&it.key, &mut it.if_revision)));
        let Some((_, condition @ None)) = writes.find(|(written, _)| **written == key) else {
            let message = format!(
                "--if-revision must name each key once, and one that the batch writes, but has {key:?}"
            );
            return Err(CommandError::Usage(message));
        };
        *condition = Some(revision);
    }
    Ok(batch)
}
