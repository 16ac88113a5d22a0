//! Tests the HTTP API over real sockets, with members in the same process.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a step that fails is a test that fails")]

mod access;
mod audit;
mod auth;
mod auto_rollout;
mod bad_input;
mod canary_weight;
mod certificates;
mod clocks;
mod config;
mod config_batch;
mod contract;
mod cut_off;
mod departed;
mod failover;
mod gateways;
mod heard;
mod heartbeat;
mod inventory;
mod invitations;
mod isolation;
mod lenient;
mod operations;
mod page;
mod page_editors;
mod problems;
mod registry;
mod replaces;
mod resources;
mod rollout;
mod routes;
mod schema;
mod sessions;
mod split;
mod static_nodes;
mod stop;
mod support;
mod sync;
mod tls;
mod tokens;
mod watch;
