//! Tells the operator how written routes interact with the others.

use std::collections::BTreeMap;

use kenger_sdk::Client;
use kenger_types::route::{Route, RouteKey, opened_paths};

use super::guard_reach;
use crate::output::Output;

pub(super) async fn print(client: &Client, written: &BTreeMap<RouteKey, Route>, output: Output) {
    if written.is_empty() {
        return;
    }
    let stored = client.resources::<Route>().await.unwrap_or_default().into_iter();
    let stored = stored.filter_map(|route| Some((route.name.as_str().parse().ok()?, route.spec)));
    let others: BTreeMap<_, _> = stored.filter(|(key, _)| !written.contains_key(key)).collect();
    let routes: BTreeMap<_, _> = others.clone().into_iter().chain(written.clone()).collect();

    for open in opened_paths(&others, &routes, |route| route.maintenance) {
        output.remark(&format!(
            "{open} stays open during the maintenance; to close it too, give it a route with --maintenance"
        ));
    }
    for remark in guard_reach::remarks(&routes, written) {
        output.remark(&remark);
    }
}
