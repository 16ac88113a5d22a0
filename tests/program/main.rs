//! Tests the program as users run it: real processes, ports and signals.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a step that fails is a test that fails")]

mod auto_rollout;
mod certificates;
mod closed_routes;
mod dashboard;
mod data_directories;
mod dev;
mod direct_calls;
mod expiry_log;
mod files;
mod first_start;
mod foreground;
mod full_disk;
mod gateway;
mod hostile_clients;
mod join;
mod kengerctl;
mod lost_directory;
mod member_trust;
mod members_file;
mod monitoring;
mod numbers;
mod private_files;
mod recovery;
mod restored_access;
mod reused_addresses;
mod run;
mod scenarios;
mod settings;
mod signals;
mod silent_address;
mod skewed_start;
mod special_files;
mod static_nodes;
mod tls;
mod waiting_member;
mod webhook;

mod support;
