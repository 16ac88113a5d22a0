//! The command `policy`.

use std::collections::BTreeMap;

use kenger_sdk::Client;
use kenger_types::policy::Policy;
use kenger_types::resource::{Descriptor, Kind};
use kenger_types::{NamespaceName, Revision};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::change::Change;
use super::{find_namespace, gateway, retry_on_conflict};
use crate::args::{FieldChange, PolicyCommand, PolicySetArgs};
use crate::error::CommandError;
use crate::output::{Output, Table, count};

const PEM_BEGIN: &str = "-----BEGIN";

/// A policy by section and field. Unlike [`Policy`], it keeps the fields of later releases.
#[derive(Debug, Default, Serialize, Deserialize)]
struct PolicyFields(BTreeMap<String, Map<String, Value>>);

impl Kind for PolicyFields {
    const NAME: &str = Policy::NAME;
    const DESCRIPTOR: Descriptor = Policy::DESCRIPTOR;
}

impl PolicyFields {
    fn apply(&mut self, changes: &[FieldChange]) {
        for FieldChange { section, field, value } in changes {
            let fields = self.0.entry((*section).to_owned()).or_default();
            match value {
                Value::Null => fields.remove(*field),
                value => fields.insert((*field).to_owned(), value.clone()),
            };
        }
        self.0.retain(|_, fields| !fields.is_empty());
    }
}

pub(super) async fn run(client: &Client, command: PolicyCommand, output: Output) -> Result<(), CommandError> {
    match command {
        PolicyCommand::Set(args) => set(client, &args, output).await,
        PolicyCommand::Show { ns } => show(client, ns, output).await,
        PolicyCommand::Clear { ns, condition, wait, dry_run } => {
            find_namespace(client, &ns, false).await?;
            let delete = async |client: &Client| {
                client.delete_resource::<Policy>(ns.as_str(), condition.if_revision).await
            };
            let revision = Change::new(client, dry_run, output).make(delete).await?;
            report(&ns, &PolicyFields::default(), revision, output)?;
            gateway::confirm(client, wait, &ns, output).await
        }
    }
}

async fn set(client: &Client, args: &PolicySetArgs, output: Output) -> Result<(), CommandError> {
    let changes = args.changes()?;
    let if_revision = args.condition.if_revision;
    find_namespace(client, &args.ns, false).await?;

    let update = async |client: &Client| {
        retry_on_conflict(if_revision, || update(client, &args.ns, &changes, if_revision)).await
    };
    let (policy, revision) = Change::new(client, args.dry_run, output).make(update).await?;

    report(&args.ns, &policy, revision, output)?;
    gateway::confirm(client, args.wait, &args.ns, output).await
}

/// Reads the policy and writes it back with the changes, unless it has changed in between. Deletes an empty policy.
async fn update(
    client: &Client,
    ns: &NamespaceName,
    changes: &[FieldChange],
    if_revision: Option<Revision>,
) -> Result<(PolicyFields, Revision), CommandError> {
    let current = client.resource::<PolicyFields>(ns.as_str()).await?;
    let (mut policy, mod_revision) =
        current.map(|current| (current.spec, current.mod_revision)).unwrap_or_default();
    policy.apply(changes);

    let if_revision = if_revision.or(Some(mod_revision));
    let revision = match policy.0.is_empty() {
        true => client.delete_resource::<Policy>(ns.as_str(), if_revision).await?,
        false => client.put_resource(ns.as_str(), &policy, if_revision).await?,
    };
    Ok((policy, revision))
}

fn report(
    ns: &NamespaceName,
    policy: &PolicyFields,
    revision: Revision,
    output: Output,
) -> Result<(), CommandError> {
    let verb = if policy.0.is_empty() { "removed" } else { "set" };
    output.done(&json!({ "ns": ns, "spec": policy, "revision": revision }), || {
        format!("policy of {ns:?} {verb} (revision {revision})")
    })
}

async fn show(client: &Client, ns: Option<NamespaceName>, output: Output) -> Result<(), CommandError> {
    let policies = match &ns {
        Some(ns) => {
            find_namespace(client, ns, false).await?;
            Vec::from_iter(client.resource::<PolicyFields>(ns.as_str()).await?)
        }
        None => client.resources::<PolicyFields>().await?,
    };

    let titles = ["NAMESPACE", "FIELD", "VALUE", ">REVISION"];
    let mut table = Table::new(if output.is_wide() { &titles } else { &titles[..3] });
    for policy in &policies {
        for (section, fields) in &policy.spec.0 {
            for (field, value) in fields {
                let field = format!("{section}.{field}");
                table.row([policy.name.to_string(), field, text(value), policy.mod_revision.to_string()]);
            }
        }
    }
    let if_empty = "no policy is set; the gateways' settings and the built-in rollout defaults apply";
    output.list(&policies, if_empty, || table.render())
}

fn text(value: &Value) -> String {
    match value {
        Value::String(pem) if pem.starts_with(PEM_BEGIN) => {
            count(pem.matches(PEM_BEGIN).count() as u64, "certificate")
        }
        Value::String(text) if !text.is_empty() => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}
