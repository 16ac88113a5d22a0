//! Reads routes for display.

use std::collections::BTreeMap;

use kenger_sdk::{Client, ResourceQuery};
use kenger_types::resource::{Kind, Resource};
use kenger_types::route::{Action, GroupName, Route, RouteKey};

use crate::command::{consistency, remark_staleness};
use crate::error::CommandError;
use crate::output::Output;

pub(super) struct ListedRoute {
    /// Without the fields of later releases.
    pub(super) route: Route,
    pub(super) resource: Resource,
}

/// Returns the routes of one group, or of all.
pub(super) async fn fetch(
    client: &Client,
    group: Option<&GroupName>,
    stale: bool,
    output: Output,
) -> Result<BTreeMap<RouteKey, ListedRoute>, CommandError> {
    let mut query = ResourceQuery::default();
    query.kind = Some(Route::NAME.parse()?);
    query.consistency = consistency(stale);
    let listed = client.list_resources(&query).await?;
    remark_staleness(&listed, stale, output);

    let mut routes = BTreeMap::new();
    for resource in listed.data {
        let unreadable =
            |error| CommandError::Other(format!("{}: {error}; upgrade kengerctl", resource.key()));
        let key: RouteKey = resource.name.as_str().parse().map_err(unreadable)?;
        if group.is_none_or(|group| key.group == *group) {
            let route = resource.spec.decode_known().map_err(unreadable)?;
            routes.insert(key, ListedRoute { route, resource });
        }
    }
    Ok(routes)
}

/// Returns the routes that the gateways of a group match requests with.
pub(super) async fn specs(
    client: &Client,
    group: &GroupName,
    output: Output,
) -> Result<BTreeMap<RouteKey, Route>, CommandError> {
    let routes = fetch(client, Some(group), false, output).await?;
    Ok(routes.into_iter().map(|(key, listed)| (key, listed.route)).collect())
}

pub(super) fn target(route: &Route) -> String {
    match route.action() {
        Action::Forward(namespace) => namespace.to_string(),
        Action::Redirect { url, status } => format!("{url} ({status})"),
        Action::Hidden => "(hidden)".to_owned(),
    }
}
