//! The command `route set`: reads a route, applies the flags, and writes it back.

use std::collections::BTreeSet;

use kenger_sdk::{Client, Consistency};
use kenger_types::api::{ResourceBatch, ResourcePut};
use kenger_types::resource::{ResourceKey, Spec};
use kenger_types::review::Hazard;
use kenger_types::route::{HeaderEdits, HeaderName, HeaderValue, Route, RouteKey};
use kenger_types::{Invalid, Namespace, Revision, parse, secret};
use serde_json::json;

use super::view;
use crate::args::{HeaderFlags, LimitFlags, OrDefault, RouteSetArgs};
use crate::command::change::Change;
use crate::command::{gateway, retry_on_conflict};
use crate::error::CommandError;
use crate::output::Output;

const HSTS: &str = "strict-transport-security";

struct Update {
    before: Option<Route>,
    after: Route,
    revision: Revision,
}

pub(super) async fn run(client: &Client, args: &RouteSetArgs, output: Output) -> Result<(), CommandError> {
    let key = args.key.parse()?;
    let name = key.to_string();
    let edit_access = args.access.read(&|warning| output.remark(warning))?;
    let namespaces = client.namespaces(Consistency::Linearizable).await?.data;
    reject_stray_value(args, &namespaces)?;

    // Turning a restriction off confirms that for the route itself, but for no other path.
    let change = Change::new(client, args.change, output);
    args.access.turned_off().for_each(|code| change.intend(Hazard::id_of(code, &[&key])));
    let Update { before, after, revision } =
        retry_on_conflict(args.condition.if_revision, || update(&change, &key, args, &edit_access)).await?;
    change.conclude()?;

    output.done(
        &json!({ "name": name, "spec": output.conceal(secret::of_route, &after), "revision": revision }),
        || {
            let (verb, earlier) = match &before {
                None => ("created", String::new()),
                Some(before) if *before == after => ("unchanged", String::new()),
                Some(before) => ("updated", format!("\n  was: {}", summary(before))),
            };
            format!("route {name:?} {verb} (revision {revision}){earlier}\n  now: {}", summary(&after))
        },
    )?;

    let targets = before.into_iter().chain([after]).filter_map(|route| route.namespace).collect();
    gateway::confirm_routes(client, args.wait, &[key.group].into(), &targets, output).await
}

/// In `route set HOST --buffer off`, the value is read as the namespace. Creating it would take the site down.
fn reject_stray_value(args: &RouteSetArgs, namespaces: &[Namespace]) -> Result<(), Invalid> {
    let Some(ns) = args.ns.as_ref().filter(|ns| namespaces.iter().all(|known| known.name != **ns)) else {
        return Ok(());
    };
    if parse::boolean(ns.as_str()).is_err() && parse::seconds(ns.as_str()).is_err() {
        return Ok(());
    }
    Err(Invalid(format!(
        "there is no namespace {ns:?}; if it is the value of a flag, attach it with =, as in --buffer=off or --hsts=30d, \
         and otherwise run `kengerctl ns add {ns}` first"
    )))
}

async fn update(
    change: &Change<'_>,
    key: &RouteKey,
    args: &RouteSetArgs,
    edit_access: &impl Fn(&mut Route),
) -> Result<Update, CommandError> {
    let name = key.to_string();
    let current = change.client.resource::<Route>(&name).await?;
    let (before, mod_revision) = current.map(|current| (current.spec, current.mod_revision)).unzip();

    let mut after = before.clone().filter(|_| !args.replace).unwrap_or_default();
    edit(&mut after, args)?;
    edit_access(&mut after);
    let spec = Spec::encode(&after).map_err(|error| Invalid(format!("route {name:?}: {error}")))?;

    let if_revision = args.condition.if_revision.or(mod_revision).unwrap_or_default();
    let mut batch = ResourceBatch::default();
    batch.create_namespaces = true;
    batch.put.push(ResourcePut::new(ResourceKey::of::<Route>(&name)?, spec, Some(if_revision)));

    let result = change.write(&batch).await?;
    let revision = result.resources.first().map_or(result.revision, |written| written.mod_revision);
    Ok(Update { before, after, revision })
}

fn edit(route: &mut Route, args: &RouteSetArgs) -> Result<(), Invalid> {
    if args.ns.is_some() || args.redirect.is_some() {
        route.namespace.clone_from(&args.ns);
        route.redirect.clone_from(&args.redirect);
    }
    route.status = args.status.or(route.status.filter(|_| route.redirect.is_some()));

    route.strip_prefix = args.strip_prefix.unwrap_or(route.strip_prefix);
    route.allow_http = args.allow_http.unwrap_or(route.allow_http);
    route.buffer = args.buffer.unwrap_or(route.buffer);
    route.compress = args.compress.unwrap_or(route.compress);

    edit_limits(route, &args.limits);
    edit_headers(route, &args.headers)
}

fn edit_limits(route: &mut Route, flags: &LimitFlags) {
    route.body_max = flags.body_max.map_or(route.body_max, OrDefault::value);
    route.rate = flags.rate.map_or(route.rate, OrDefault::value);
    route.burst = flags.burst.map_or(route.rate.and(route.burst), OrDefault::value);
    route.timeout = flags.response_timeout.map_or(route.timeout, OrDefault::value);
}

fn edit_headers(route: &mut Route, flags: &HeaderFlags) -> Result<(), Invalid> {
    let mut response = flags.response_header.clone();
    match flags.hsts {
        Some(OrDefault::Value(seconds)) => {
            response.push((HSTS.parse()?, format!("max-age={seconds}").parse()?));
        }
        Some(OrDefault::Default) => drop(route.response_headers.set.remove(HSTS)),
        None => {}
    }

    merge(
        &mut route.request_headers,
        &flags.request_header,
        &flags.remove_request_header,
        &flags.reset_header,
    )?;
    merge(&mut route.response_headers, &response, &flags.remove_response_header, &flags.reset_header)
}

/// Replaces the earlier edits of the named headers.
fn merge(
    edits: &mut HeaderEdits,
    set: &[(HeaderName, HeaderValue)],
    remove: &[HeaderName],
    reset: &[HeaderName],
) -> Result<(), Invalid> {
    let mut named = BTreeSet::new();
    if let Some((name, _)) = set.iter().find(|(name, _)| !named.insert(name)) {
        return Err(Invalid(format!("the header {name:?} is set twice; write one value")));
    }

    for name in named.into_iter().chain(remove).chain(reset) {
        edits.set.remove(name);
        edits.remove.remove(name);
    }
    edits.set.extend(set.iter().cloned());
    edits.remove.extend(remove.iter().cloned());
    Ok(())
}

fn summary(route: &Route) -> String {
    [vec![view::target(route)], route.options()].concat().join(", ")
}
