//! Tests the keys and specs of routes, and the matcher that gateways share with `kengerctl route explain`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a step that fails is a test that fails")]

mod guards;
mod keys;
mod matching;
mod properties;
mod specs;

use kenger_types::route::RouteTable;

fn table<'a>(keys: impl IntoIterator<Item = &'a str>) -> RouteTable<()> {
    keys.into_iter().map(|key| (key.parse().unwrap(), ())).collect()
}
