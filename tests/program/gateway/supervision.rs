//! Tests the program under a supervisor: upgrades at SIGHUP, socket activation, and the documented restart policies.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::{configure, get, registry, serves};
use crate::support::{EXIT_UNAVAILABLE, eventually, free_address, skip};

const KENGER: &str = env!("CARGO_BIN_EXE_kenger");

/// Returns a shell that runs `start` with the arguments of a gateway.
fn gateway_shell(start: &str, config: &Path) -> Command {
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(format!("{start} gateway --config \"$0\"")).arg(config);
    command.env_clear().kill_on_drop(true);
    command
}

fn signal(process: &Child, signal: Signal) {
    kill(Pid::from_raw(process.id().unwrap().cast_signed()), signal).unwrap();
}

#[tokio::test]
async fn sighup_starts_the_release_that_a_symbolic_link_now_leads_to() {
    for start in [
        r#"exec "$ROOT/bin/kenger""#,
        r#"exec "$ROOT/current/kenger""#,
        r#"PATH="$ROOT/missing:$ROOT/bin"; exec kenger"#,
        r#"cd "$ROOT"; export PWD=/; exec current/kenger"#,
        r#"cd "$ROOT/current"; export PWD; exec ./kenger"#,
    ] {
        let root = TempDir::new().unwrap();
        let path = |name: &str| root.path().join(name);
        for directory in ["bin", "old", "new"] {
            fs::create_dir(path(directory)).unwrap();
        }
        symlink(KENGER, path("old/kenger")).unwrap();
        symlink("old", path("current")).unwrap();
        symlink("../current/kenger", path("bin/kenger")).unwrap();
        fs::write(path("new/kenger"), "#!/bin/sh\n: > \"$ROOT/upgraded\"\n").unwrap();
        fs::set_permissions(path("new/kenger"), fs::Permissions::from_mode(0o755)).unwrap();

        let admin = free_address();
        configure(&path("gateway.toml"), free_address(), admin, &[free_address()]);
        let gateway = gateway_shell(start, &path("gateway.toml")).env("ROOT", root.path()).spawn().unwrap();
        eventually("the gateway runs", async || get(admin, "/healthz").await.is_some()).await;

        fs::remove_file(path("current")).unwrap();
        symlink("new", path("current")).unwrap();
        signal(&gateway, Signal::SIGHUP);

        eventually(&format!("`{start}` runs the new release"), async || path("upgraded").exists()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dual_stack_sockets_of_systemd_serve_the_ipv4_wildcard_across_a_reload() {
    // What systemd binds for `ListenStream=PORT`.
    let [Ok(listener), Ok(admin)] = ["[::]:0"; 2].map(TcpListener::bind) else {
        return skip("socket activation", "this machine has no IPv6");
    };
    let at = |ip: Ipv4Addr, socket: &TcpListener| SocketAddr::from((ip, socket.local_addr().unwrap().port()));
    let loopback = at(Ipv4Addr::LOCALHOST, &listener);
    let wildcard = at(Ipv4Addr::UNSPECIFIED, &listener);
    let admin_wildcard = at(Ipv4Addr::UNSPECIFIED, &admin);

    let registry = registry().await;
    let member = registry.api_address(1).parse().unwrap();
    let config = registry.directory().join("gateway.toml");
    configure(&config, member, admin_wildcard, &[wildcard]);

    // The shell moves the sockets to the descriptors 3 and 4, see `sd_listen_fds(3)`.
    let start = r#"exec 3<&0 4>&1 </dev/null >&2; export LISTEN_FDS=2 LISTEN_PID=$$; exec "$PROGRAM""#;
    let mut gateway = gateway_shell(start, &config)
        .env("PROGRAM", KENGER)
        .stdin(OwnedFd::from(listener))
        .stdout(OwnedFd::from(admin))
        .spawn()
        .unwrap();
    eventually("the gateway serves", async || serves(loopback, "ok").await).await;

    let added = free_address();
    configure(&config, member, admin_wildcard, &[wildcard, added]);
    signal(&gateway, Signal::SIGHUP);
    eventually("the new process serves", async || serves(added, "ok").await).await;
    assert!(serves(loopback, "ok").await);

    signal(&gateway, Signal::SIGTERM);
    assert!(gateway.wait().await.unwrap().success());
}

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

/// Returns the value of a key in a section of a unit file.
fn unit_setting<'a>(unit: &'a str, section: &str, key: &str) -> Option<&'a str> {
    let lines = unit.lines().skip_while(|line| *line != section).skip(1);
    lines.take_while(|line| !line.starts_with('[')).find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
}

#[test]
fn the_documented_units_restart_until_the_address_is_available() {
    for page in ["machines.md", "clients.md", "zh-CN/machines.md", "zh-CN/clients.md"] {
        let text = read(&format!("docs/{page}"));
        let units: Vec<_> = text.split("```").filter(|block| block.contains("\nExecStart=")).collect();
        assert!(!units.is_empty(), "{page}");

        for unit in units {
            for (section, key, value) in [
                ("[Unit]", "Wants", "network-online.target"),
                ("[Unit]", "After", "network-online.target"),
                ("[Unit]", "StartLimitIntervalSec", "0"),
                ("[Service]", "Restart", "always"),
                ("[Service]", "RestartSec", "1"),
            ] {
                assert_eq!(unit_setting(unit, section, key), Some(value), "{page}: {key}");
            }

            let fatal = unit_setting(unit, "[Service]", "RestartPreventExitStatus").unwrap_or_default();
            assert!(fatal.split(' ').all(|code| code.parse() != Ok(EXIT_UNAVAILABLE)), "{page}");
        }
    }
}

/// With `unless-stopped`, a container that was reloaded by `docker kill --signal HUP` stays down after a reboot.
#[test]
fn the_compose_file_always_restarts_its_containers() {
    let compose = read("docker-compose.yml");
    let policies: Vec<_> = compose.lines().filter_map(|line| line.trim().strip_prefix("restart: ")).collect();
    assert_eq!(policies, ["always", "\"no\"", "\"no\""], "the shared policy, and the two one-shot services");
}
