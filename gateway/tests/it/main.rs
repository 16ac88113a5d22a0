//! Tests a gateway over real sockets, with small services and a fake registry in the same process. All ports
//! are chosen by the system, and every wait has a limit.

#![expect(clippy::unwrap_used, clippy::expect_used, reason = "a test fails if it cannot continue")]

mod support;

mod access_log;
mod addresses;
mod admin;
mod affinity;
mod balancing;
mod bodies;
mod buffering;
mod check_load;
mod compression;
mod connections;
mod dead_nodes;
mod differential;
mod discovery;
mod draining;
mod errors;
mod faults;
mod forms;
mod grpc_outcomes;
mod gunicorn;
mod handover;
mod health;
mod history;
mod hold;
mod http2;
mod https;
mod interim_responses;
mod keep_alive;
mod lifecycle;
mod logins;
mod policy;
mod proxying;
mod registry_api;
mod replay;
mod retries;
mod rollout_checks;
mod rollout_holds;
mod rollout_options;
mod rollouts;
mod route_options;
mod routes;
mod routing;
mod silent_nodes;
mod skew;
mod skew_retries;
mod smuggling;
mod tcp;
mod trusted_proxies;
mod tunnels;
mod vanished_peers;
mod varnish;
