//! The command `route`.

mod explain;
mod set;
mod view;

use kenger_sdk::Client;
use kenger_types::api::{ResourceBatch, ResourceDelete};
use kenger_types::resource::Kind;
use kenger_types::route::Route;
use serde_json::json;

use super::change::Change;
use super::{gateway, resource};
use crate::args::{RouteCommand, RouteDeleteArgs, RouteListArgs};
use crate::error::CommandError;
use crate::output::{Output, Table};

pub(super) async fn run(client: &Client, command: RouteCommand, output: Output) -> Result<(), CommandError> {
    match command {
        RouteCommand::Set(args) => set::run(client, &args, output).await,
        RouteCommand::List(args) => list(client, args, output).await,
        RouteCommand::Delete(args) => delete(client, args, output).await,
        RouteCommand::Explain { url, group } => explain::run(client, &url, &group, output).await,
        RouteCommand::Apply(options) => {
            resource::apply(client, Some(Route::NAME.parse()?), options, output).await
        }
    }
}

async fn list(client: &Client, args: RouteListArgs, output: Output) -> Result<(), CommandError> {
    let mut routes = view::fetch(client, args.group.as_ref(), args.stale.stale, output).await?;
    routes.retain(|_, listed| args.ns.is_none() || listed.route.namespace == args.ns);

    let titles = ["ROUTE", "TARGET", "OPTIONS", ">REVISION"];
    let mut table = Table::new(if output.is_wide() { &titles } else { &titles[..3] });
    for (key, view::ListedRoute { route, resource }) in &routes {
        table.row([
            key.to_string(),
            view::target(route),
            route.options().join(","),
            resource.mod_revision.to_string(),
        ]);
    }

    let resources: Vec<_> = routes.into_values().map(|listed| listed.resource).collect();
    if output.is_json() {
        return output.answer(
            &resource::Listing::new(client, &resources, &[], args.stale.stale, output).await?.json(),
            String::new,
        );
    }
    let if_empty = "no routes; `kengerctl route set HOST NAMESPACE` creates one";
    output.list(&resources, if_empty, || table.render())
}

async fn delete(client: &Client, args: RouteDeleteArgs, output: Output) -> Result<(), CommandError> {
    let key = args.key.parse()?;
    let name = key.to_string();
    let Some(route) = client.raw_resource::<Route>(&name).await? else {
        return Err(CommandError::NotFound(format!(
            "there is no route {name:?}; `kengerctl route list` shows all routes"
        )));
    };

    let mut batch = ResourceBatch::default();
    batch.delete.push(ResourceDelete::new(route.key(), args.condition.if_revision));
    let change = Change::new(client, args.change, output);
    let revision = change.write(&batch).await?.revision;
    change.conclude()?;
    output.done(&json!({ "name": name, "revision": revision }), || {
        format!("route {name:?} deleted (revision {revision})")
    })?;
    gateway::confirm_routes(client, args.wait, &[key.group].into(), &route.ns.into_iter().collect(), output)
        .await
}
