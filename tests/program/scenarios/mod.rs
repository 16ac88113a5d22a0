//! Releases that are hard to judge, through a real member, gateway and `kengerctl`.
//!
//! They mostly wait, so they run concurrently, each in a namespace of one cluster.

mod clients;
mod runner;
mod service;

use std::time::Duration;

use crate::support::PATIENCE;
use clients::Clients;
use runner::End::{Blocked, Done, RolledBack};
use runner::{Incident, Scenario};
use service::{Behavior, status};

const GOOD: Behavior = |_| status(200);
const BROKEN: Behavior = |_| status(500);
const SLOW: Behavior = |_| status(200).after_seconds(6);
const NEEDS_DATABASE: Behavior = |call| status(if call.is_database_up { 200 } else { 500 });
const FAILS_CHECKOUT: Behavior = |call| status(if call.path == "/checkout" { 500 } else { 200 });

const CLIENTS: Clients = Clients { per_second: 20, timeout: PATIENCE, request: |_| "GET /", user: None };
const NO_CLIENTS: Clients = Clients { per_second: 0, ..CLIENTS };

const DEFAULT: Scenario = Scenario {
    name: "",
    v1: GOOD,
    v2: GOOD,
    v2_health: 200,
    clients: CLIENTS,
    incident: None,
    // With steps this short, only the lack of evidence keeps a bad version from being promoted.
    steps: "--steps 25,50,100 --step-time 3s --bake-time 3s",
    flags: "",
    plan: &[],
    end: Done,
    gets_may_fail: false,
};

const SCENARIOS: &[Scenario] = &[
    Scenario { name: "broken", v2: BROKEN, end: RolledBack(&["GET /: ", "500", "v2 on 127."]), ..DEFAULT },
    Scenario {
        name: "broken-for-20-sticky-users",
        v2: BROKEN,
        clients: Clients { user: Some(|number| number % 20), ..CLIENTS },
        end: RolledBack(&["500"]),
        ..DEFAULT
    },
    Scenario {
        name: "good-with-an-abusive-user",
        v1: FAILS_CHECKOUT,
        v2: FAILS_CHECKOUT,
        clients: Clients {
            request: |number| if number % 3 == 0 { "POST /checkout" } else { "GET /" },
            user: Some(|number| if number % 3 == 0 { 666 } else { number % 20 }),
            ..CLIENTS
        },
        end: Done,
        ..DEFAULT
    },
    Scenario { name: "slow-and-good", v1: SLOW, v2: SLOW, end: Done, ..DEFAULT },
    Scenario {
        name: "slow-and-broken",
        v1: SLOW,
        v2: |_| status(500).after_seconds(6),
        end: RolledBack(&["500", "v1: 0 of"]),
        ..DEFAULT
    },
    Scenario {
        name: "hangs-for-impatient-clients",
        v2: |call| status(200).after_seconds(if call.number % 5 == 0 { 600 } else { 0 }),
        clients: Clients { timeout: Duration::from_millis(800), ..CLIENTS },
        end: RolledBack(&["abandoned by the client"]),
        gets_may_fail: true,
        ..DEFAULT
    },
    Scenario { name: "redirects", v2: |_| status(302), end: RolledBack(&["302"]), ..DEFAULT },
    Scenario {
        name: "allowed-redirects",
        v2: |_| status(302),
        flags: "--allow redirects",
        end: Done,
        ..DEFAULT
    },
    Scenario {
        name: "broken-rare-checkout",
        v2: FAILS_CHECKOUT,
        clients: Clients {
            request: |number| if number % 20 == 0 { "POST /checkout" } else { "GET /" },
            ..CLIENTS
        },
        steps: "--steps 25,50,100",
        end: RolledBack(&["POST /checkout: ", "returned 500", "v1: 0 of"]),
        ..DEFAULT
    },
    Scenario {
        name: "broken-and-database-down",
        v1: NEEDS_DATABASE,
        v2: BROKEN,
        end: Blocked("that v2 works"),
        gets_may_fail: true,
        ..DEFAULT
    },
    Scenario {
        name: "broken-and-database-recovers",
        v1: NEEDS_DATABASE,
        v2: BROKEN,
        incident: Some(Incident::DatabaseRecovers),
        end: RolledBack(&["500"]),
        gets_may_fail: true,
        ..DEFAULT
    },
    Scenario {
        name: "good-and-database-recovers",
        v1: NEEDS_DATABASE,
        v2: NEEDS_DATABASE,
        incident: Some(Incident::DatabaseRecovers),
        end: Done,
        gets_may_fail: true,
        ..DEFAULT
    },
    Scenario {
        name: "nodes-die",
        incident: Some(Incident::CanaryDies),
        steps: "--steps 25,50,100",
        end: RolledBack(&["no node of v2"]),
        ..DEFAULT
    },
    Scenario { name: "quiet-and-healthy", clients: NO_CLIENTS, flags: "--quiet-ok", end: Done, ..DEFAULT },
    Scenario {
        name: "quiet-and-never-healthy",
        v2_health: 503,
        clients: NO_CLIENTS,
        flags: "--quiet-ok",
        // The rollback follows after the startup grace period, which is too long for this test.
        end: Blocked("health checks"),
        ..DEFAULT
    },
    Scenario {
        name: "good-with-checks",
        clients: NO_CLIENTS,
        steps: "--steps 100 --bake-time 3s",
        flags: "--check / --check /checkout",
        end: Done,
        ..DEFAULT
    },
    Scenario {
        name: "broken-with-checks",
        v2: FAILS_CHECKOUT,
        clients: NO_CLIENTS,
        flags: "--check / --check /checkout",
        end: RolledBack(&["GET /checkout", "500"]),
        ..DEFAULT
    },
    Scenario {
        name: "broken-at-1-request-per-second",
        v2: BROKEN,
        clients: Clients { per_second: 1, ..CLIENTS },
        steps: "",
        plan: &["25%", "50%", "100%"],
        end: RolledBack(&["500"]),
        ..DEFAULT
    },
];

#[tokio::test]
async fn good_versions_are_promoted_and_bad_ones_are_not() {
    runner::run_all(SCENARIOS).await;
}
