//! Tells the operator how written routes interact with the others.

use std::collections::BTreeMap;

use kenger_sdk::Client;
use kenger_types::route::{Route, RouteKey};

use super::{guard_reach, open_routes};
use crate::output::Output;

pub(super) async fn print(client: &Client, written: &BTreeMap<RouteKey, Route>, output: Output) {
    if written.is_empty() {
        return;
    }
    let stored = client.resources::<Route>().await.unwrap_or_default().into_iter();
    let stored = stored.filter_map(|route| Some((route.name.as_str().parse().ok()?, route.spec)));
    let routes: BTreeMap<_, _> = stored.chain(written.clone()).collect();

    open_routes::warn(&routes, written, output);
    for remark in guard_reach::remarks(&routes, written) {
        output.remark(&remark);
    }
}
