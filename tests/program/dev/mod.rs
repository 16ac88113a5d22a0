//! Tests `kenger dev` with real processes, ports and signals. Also tests the quick start of the README and
//! the Lua module of the original Kenger, which both need a running system.

mod client;
mod lua;
mod page;
mod readme;
mod system;

use std::net::TcpListener;
use std::process::Command;

use client::{Traffic, online_nodes, ports_of_nodes, register_silent_node, wait_until_ready};
use nix::sys::signal::Signal;
use system::{System, free_base, is_listened_on, is_running};

use crate::support::{EXIT_IO, EXIT_SOFTWARE, EXIT_UNAVAILABLE, EXIT_USAGE, wait_until};

#[tokio::test]
async fn a_system_routes_by_weight_and_ctrl_c_removes_everything() {
    let mut system = System::start(&[]);
    let answers = client::responses(&system.gateway_url(), 400).await;
    assert_eq!(answers.values().sum::<u32>(), 400, "{answers:?}");
    // 360 and 40 are expected. The probability to be outside of these ranges is below one in a million.
    assert!((330..=385).contains(&answers["v1"]), "{answers:?}");
    assert!((15..=70).contains(&answers["v2"]), "{answers:?}");

    // The printed command works in any directory and without other settings.
    let shift = system.printed_line("node weight");
    let output = Command::new("sh").args(["-c", &shift]).current_dir("/").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("has weight 90"), "{shift}: {output:?}");

    let (pids, directory) = (system.pids(), system.directory());
    assert_eq!(pids.len(), 6);
    assert_eq!(system.stop(), Some(0));
    assert!(pids.iter().all(|&pid| !is_running(pid)), "{pids:?}");
    assert!(system.ports().into_iter().all(|port| !is_listened_on(port)));
    assert!(!directory.exists(), "{} is left", directory.display());
}

#[tokio::test]
async fn the_members_serve_the_given_adapters() {
    let mut system = System::start(&["--adapters", "consul,prometheus"]);
    let url = format!("{}/v1/catalog/services?token=defaultToken", system.api_of("member 2"));
    let response = kenger_harness::http_client().build().unwrap().get(url).send().await.unwrap();
    let services = response.text().await.unwrap();
    assert!(services.contains("\"demo\""), "{services}");
    assert_eq!(system.stop(), Some(0));
}

#[tokio::test]
async fn a_killed_leader_loses_no_request_and_restarts_with_the_printed_command() {
    let mut system = System::start(&[]);
    let traffic = Traffic::start(system.gateway_url());
    let (leader, pid) = system.leader();
    traffic.wait_for(50).await;
    system::kill(pid, Signal::SIGKILL);

    system.wait_for_stderr(&format!("{leader} was killed by signal 9"));
    let others = system.members_but(&leader);
    let before = traffic.count();
    wait_until_ready(&others).await;
    // Without the killed member, all nodes stay online.
    assert_eq!(online_nodes(&others[0]).await, 2);
    traffic.wait_for(before + 100).await;
    assert_eq!(online_nodes(&others[1]).await, 2);

    let mut again =
        Command::new("sh").args(["-c", &format!("exec {}", system.command_of(&leader))]).spawn().unwrap();
    let restarted = system.api_of(&leader);
    wait_until_ready(std::slice::from_ref(&restarted)).await;
    assert_eq!(online_nodes(&restarted).await, 2);
    let answers = traffic.stop().await;
    assert_eq!(answers.keys().collect::<Vec<_>>(), ["v1", "v2"], "{answers:?}");

    // A member that the user has started continues after the end of `kenger dev`, and keeps its data.
    let directory = system.directory();
    assert_eq!(system.stop(), Some(0));
    assert!(is_running(again.id()) && directory.exists());
    system.wait_for_stderr("is kept: ");
    system::kill(again.id(), Signal::SIGTERM);
    assert!(again.wait().unwrap().success());
    std::fs::remove_dir_all(directory).unwrap();
}

#[tokio::test]
async fn killing_kenger_dev_ends_all_its_processes() {
    let mut system = System::start(&[]);
    let (pids, directory) = (system.pids(), system.directory());
    assert!(pids.len() == 6 && pids.iter().all(|&pid| is_running(pid)));
    system::kill(system.pid(), Signal::SIGKILL);
    assert_eq!(system.wait(), None, "ended by a signal");
    wait_until("every process has ended", || pids.iter().all(|&pid| !is_running(pid)));
    std::fs::remove_dir_all(directory).unwrap();
}

#[tokio::test]
async fn a_system_continues_with_the_data_of_its_directory() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("data");
    let arguments = ["--data-dir", directory.to_str().unwrap()];
    let mut system = System::start(&arguments);
    register_silent_node(&system.api_of("member 1"), "kept", 9_000).await;
    assert_eq!(system.stop(), Some(0));
    assert!(directory.exists());

    let mut again = System::start_at(system.base(), &arguments);
    for member in ["member 1", "member 2", "member 3"] {
        assert_eq!(ports_of_nodes(&again.api_of(member), "kept").await, [9_000], "{member}");
    }
    assert_eq!(client::responses(&again.gateway_url(), 100).await.values().sum::<u32>(), 100);
    assert_eq!(again.stop(), Some(0));

    // The members have stored their addresses, so other ports are refused.
    let (code, text) = System::refused(free_base(), &arguments);
    assert_eq!(code, Some(EXIT_IO), "{text}");
    assert!(text.contains(&format!("--port-base {}", system.base())), "{text}");
}

#[test]
fn a_port_in_use_is_reported_before_the_start() {
    let base = free_base();
    let holder = TcpListener::bind(("127.0.0.1", base + 101)).unwrap();
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("data");
    let (code, text) = System::refused(base, &["--data-dir", directory.to_str().unwrap()]);
    assert_eq!(code, Some(EXIT_UNAVAILABLE), "{text}");
    assert!(text.contains(&format!("127.0.0.1:{} (for member 2's peers)", base + 101)), "{text}");
    assert!(text.contains("--port-base"), "{text}");
    assert!(!directory.exists());
    drop(holder);
}

#[test]
fn a_process_that_does_not_start_is_reported_with_the_end_of_its_log() {
    let base = free_base();
    let parent = tempfile::tempdir().unwrap();
    // The member cannot create its directory, because there is a file with this name.
    std::fs::write(parent.path().join("member-2"), "in the way").unwrap();
    let (code, text) = System::refused(base, &["--data-dir", parent.path().to_str().unwrap()]);
    assert_eq!(code, Some(EXIT_SOFTWARE), "{text}");
    assert!(text.contains("member 2 ended during the start"), "{text}");
    assert!(text.contains("member-2.log") && text.lines().count() > 4, "{text}");
    wait_until("all ports are closed", || [0, 100, 200].iter().all(|offset| !is_listened_on(base + offset)));
}

#[test]
fn a_port_base_that_is_too_high_is_a_usage_error() {
    let (code, text) = System::refused(60_000, &[]);
    assert_eq!(code, Some(EXIT_USAGE), "{text}");
    assert!(text.contains("--port-base"), "{text}");
}
