//! Tests `kenger init`, `invite` and `join` without systemd. `tests/machines` tests them with it.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use kenger_harness::{free_ip, http_client};
use nix::sys::signal::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::run::Running;
use crate::support::{EXIT_UNAVAILABLE, eventually, kenger, text};

/// A home directory, an address and ports.
struct Machine {
    home: TempDir,
    ip: Ipv4Addr,
    port_base: u16,
}

impl Machine {
    fn new(index: u16) -> Self {
        // A member listens on all addresses. Other tests use ports from 10000 on.
        let is_free =
            |base: &u16| [0, 1, 3_081].iter().all(|at| TcpListener::bind(("0.0.0.0", base + at)).is_ok());
        let port_base = (1_100 + 200 * index..).step_by(2).take(100).find(is_free).unwrap();
        Self { home: TempDir::new().unwrap(), ip: free_ip(), port_base }
    }

    fn kenger(&self, line: &str) -> Command {
        let mut command = kenger();
        command.args(line.split_whitespace()).current_dir(&self.home).env("HOME", self.home.path());
        command.env_remove("XDG_CONFIG_HOME").env_remove("XDG_STATE_HOME");
        command
    }

    fn output(&self, line: &str) -> String {
        let output = self.kenger(line).output().unwrap();
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.output(&format!("ctl -o json {line}"))).unwrap()
    }

    fn http(&self) -> SocketAddr {
        (self.ip, 8080).into()
    }

    fn start(&self, line: &str) -> Running {
        let flags = format!("--foreground --http {} --port-base {}", self.http(), self.port_base);
        Running::start(self.kenger(&format!("{line} {flags}")))
    }

    fn set_up(&self, line: &str) -> Running {
        let running = self.start(line);
        running.line("Ctrl-C stops everything");
        running
    }

    /// Returns the arguments with which the other machine joins.
    fn invite(&self, other: &Self, flags: &str) -> String {
        let command = self.output(&format!("invite --foreground --address {} {flags}", self.ip));
        format!("{} --address {}", command.strip_prefix("kenger ").unwrap().trim(), other.ip)
    }

    async fn redirects(&self) {
        let client = http_client().redirect(reqwest::redirect::Policy::none()).build().unwrap();
        eventually("the gateway has the route", async || {
            let request = client.get(format!("http://{}/", self.http())).header("host", "old.example.com");
            request.send().await.is_ok_and(|response| response.status().is_redirection())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_runs_a_machine_and_one_more_adds_another() {
    let [first, second, edge] = [0, 1, 2].map(Machine::new);
    let taken = TcpListener::bind(first.http()).unwrap();
    let mut blocked = first.start("init");
    blocked.line("port 8080 is in use");
    assert_eq!(blocked.exit_code(), Some(EXIT_UNAVAILABLE));
    drop(taken);

    let mut running = first.set_up("init");
    first.output("ctl route set old.example.com --redirect https://example.com");
    first.redirects().await;
    assert_eq!(first.json("tls status")["required"], true);
    assert!(TcpListener::bind((first.ip, first.port_base)).is_ok(), "the member listens on 127.0.0.1 only");
    let secret = first.home.path().join(".local/state/kenger/peer-secret");
    assert_eq!(fs::metadata(secret).unwrap().permissions().mode() & 0o777, 0o600);

    // The same command continues with the same state.
    let tokens = first.json("token list");
    running.signal(Signal::SIGINT);
    assert_eq!(running.exit_code(), Some(0));
    assert!(!first.output("ctl context list").contains("foreground"));
    let _running = first.set_up("init");
    assert_eq!(first.json("token list"), tokens);
    first.redirects().await;

    // A failed check does not use the invitation up.
    let join = first.invite(&second, "");
    let taken = TcpListener::bind(second.http()).unwrap();
    assert_eq!(second.start(&join).exit_code(), Some(EXIT_UNAVAILABLE));
    drop(taken);
    let _second = second.set_up(&join);
    second.redirects().await;
    assert_eq!(second.json("member list")[1]["voter"], true);

    let mut reused = edge.start(&join);
    reused.line("was revoked");
    assert_eq!(reused.exit_code(), Some(77));

    let _edge = edge.set_up(&second.invite(&edge, "--role gateway"));
    edge.redirects().await;
    assert_eq!(edge.json("member list").as_array().unwrap().len(), 2);
    assert_eq!(edge.kenger("ctl token list").output().unwrap().status.code(), Some(77));

    // An invitation with another address moves the machine's member there.
    let moved = free_ip();
    second.output(&format!("invite --foreground --address {moved}"));
    assert_eq!(second.json("member list")[1]["api"], format!("{moved}:{}", second.port_base));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_restores_a_machine() {
    let [lost, new] = [3, 4].map(Machine::new);
    let running = lost.set_up("init");
    lost.output("ctl route set old.example.com --redirect https://example.com");
    lost.output("ctl backup backup");
    drop(running);

    for (from, to) in [("backup", "backup"), (".local/state/kenger/peer-secret", "secret")] {
        fs::copy(lost.home.path().join(from), new.home.path().join(to)).unwrap();
    }
    let _running = new.set_up("restore backup --secret secret");
    new.redirects().await;
    assert_eq!(new.json("tls status")["required"], true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_of_a_machine_keeps_a_newer_allow_list_and_needs_a_choice_about_tokens() {
    let machine = Machine::new(5);
    let mut running = machine.set_up("init");
    machine.output("ctl route set shop.test shop");
    machine.output("ctl backup backup");
    machine.output("ctl route set shop.test --allow-from 127.0.0.9");
    machine.output("ctl token create later --role read");

    let assert_is_undecided = |flag: &str| {
        let output = machine.kenger(&format!("restore backup --foreground {flag}")).output().unwrap();
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{printed}");
        for line in
            ["shop.test keeps its newer allow list", "lost        token \"later\"", "or --drop-tokens"]
        {
            assert!(printed.contains(line), "{printed}");
        }
    };
    assert_is_undecided("--dry-run");
    assert!(
        machine.output("restore backup --foreground --dry-run --keep-tokens").contains("kept        token")
    );
    running.signal(Signal::SIGINT);
    assert_eq!(running.exit_code(), Some(0));
    assert_is_undecided("--yes");

    let _running = machine.set_up("restore backup --yes --drop-tokens");
    assert_eq!(machine.json("route list")[0]["spec"]["allow_from"][0], "127.0.0.9/32");
    assert!(!machine.output("ctl token list").contains("later"));
}
