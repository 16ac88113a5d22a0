//! The command `ns`.

use kenger_sdk::{Client, Consistency};
use kenger_types::api::{NamespaceAdd, NamespaceDelete, NamespaceUpdate};
use kenger_types::{Namespace, NamespaceName, Revision, secret};
use serde_json::json;

use super::change::Change;
use super::{consistency, gateway, remark_staleness};
use crate::args::{ChangeFlags, NsCommand, NsUpdateArgs};
use crate::clock;
use crate::confirm::confirm;
use crate::error::CommandError;
use crate::output::{Output, Table, count, since};

pub(super) async fn run(client: &Client, command: NsCommand, output: Output) -> Result<(), CommandError> {
    match command {
        NsCommand::List { stale } => list(client, stale.stale, output).await,
        NsCommand::Add { name, description, health_path, wait, dry_run } => {
            let body = NamespaceAdd { description, health_path, ..NamespaceAdd::new(name) };
            let added = Change::new(client, dry_run, output)
                .make(async |client| client.add_namespace(&body).await)
                .await?;
            output.done(&added, || {
                format!("namespace {:?} added (revision {})", added.name, added.mod_revision)
            })?;
            gateway::confirm(client, wait, &added.name, output).await
        }
        NsCommand::Update(args) => {
            let (name, wait) = (args.name.clone(), args.wait);
            update(client, args, output).await?;
            gateway::confirm(client, wait, &name, output).await
        }
        NsCommand::Delete { name, condition, wait, change } => {
            delete(client, name.clone(), condition.if_revision, change, output).await?;
            gateway::confirm(client, wait, &name, output).await
        }
    }
}

async fn list(client: &Client, stale: bool, output: Output) -> Result<(), CommandError> {
    let answer = client.namespaces(consistency(stale)).await?;
    remark_staleness(&answer, stale, output);
    let if_empty =
        "there are no namespaces; `ns add NAME` creates one, and so does the first node that registers";
    let shown =
        Vec::from_iter(answer.data.iter().map(|namespace| output.conceal(secret::of_splits, namespace)));
    output.list(&shown, if_empty, || text(&answer.data, output.is_wide()))
}

fn text(namespaces: &[Namespace], wide: bool) -> String {
    let mut titles = vec!["NAMESPACE", ">NODES", ">ONLINE", "HEALTH PATH", ">AGE", "DESCRIPTION"];
    if wide {
        titles.splice(5..5, [">ID", ">REVISION", ">UPDATED"]);
    }
    let mut table = Table::new(&titles);
    let now = clock::now();
    for namespace in namespaces {
        let count = |count: Option<u64>| count.map_or_else(String::new, |count| count.to_string());
        let mut row = vec![
            namespace.name.to_string(),
            count(namespace.node_count),
            count(namespace.online_count),
            namespace.health_path.to_string(),
            since(namespace.created_at, now),
            namespace.description.to_string(),
        ];
        if wide {
            let (id, revision) = (namespace.id.to_string(), namespace.mod_revision.to_string());
            row.splice(5..5, [id, revision, since(namespace.updated_at, now)]);
        }
        table.row(row);
    }
    table.render()
}

async fn update(client: &Client, args: NsUpdateArgs, output: Output) -> Result<(), CommandError> {
    let NsUpdateArgs { name, rename, description, health_path, condition, wait: _, change } = args;
    let body = NamespaceUpdate {
        name: Some(name.clone()),
        new_name: rename,
        description,
        health_path,
        if_revision: condition.if_revision,
        ..NamespaceUpdate::default()
    };
    let updated =
        Change::new(client, change, output).make(async |client| client.update_namespace(&body).await).await?;
    output.done(&output.conceal(secret::of_splits, &updated), || match updated.name == name {
        true => format!("namespace {name:?} updated (revision {})", updated.mod_revision),
        false => {
            format!("namespace {name:?} renamed to {:?} (revision {})", updated.name, updated.mod_revision)
        }
    })
}

async fn delete(
    client: &Client,
    name: NamespaceName,
    if_revision: Option<Revision>,
    flags: ChangeFlags,
    output: Output,
) -> Result<(), CommandError> {
    let body = NamespaceDelete { name: Some(name.clone()), if_revision, ..NamespaceDelete::default() };
    let change = Change::new(client, flags, output);
    let request = async |reviewing: &Client| {
        if change.is_unchecked() && !change.is_dry_run() && !flags.yes {
            confirm_nodes(client, &name).await?;
        }
        Ok::<_, CommandError>(reviewing.delete_namespace(&body).await?)
    };

    match change.make(request).await {
        // Scripts know this case by the exit code of a missing `--yes`.
        Err(hazards @ CommandError::Hazards(_)) => return Err(CommandError::Usage(hazards.message())),
        other => other?,
    }
    output.done(&json!({ "name": name }), || format!("namespace {name:?} deleted"))
}

/// A member without reviews would delete the nodes unasked, which cannot be undone.
async fn confirm_nodes(client: &Client, name: &NamespaceName) -> Result<(), CommandError> {
    let all = client.namespaces(Consistency::Linearizable).await?.data;
    let found = all.iter().find(|namespace| namespace.name == *name);
    let namespace = found.ok_or_else(|| CommandError::NotFound(format!("there is no namespace {name:?}")))?;

    let nodes = namespace.node_count.unwrap_or(0);
    let online = namespace.online_count.unwrap_or(0);
    let fact = format!("namespace {name:?} has {}, {online} online", count(nodes, "node"));
    confirm(&fact, "delete it with all of them", nodes == 0)
}
