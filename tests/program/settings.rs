//! Settings of `kenger serve`, `kenger gateway` and `kenger run`: flags, variables and file, before anything runs.

mod listeners;

use std::net::TcpListener;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::support::{EXIT_UNAVAILABLE, EXIT_USAGE, encodings, kenger, text};

const OK: i32 = 0;

/// Arguments that are enough for a valid configuration.
const SERVE: &[&str] = &["serve", "--data-dir", "/nonexistent/kenger", "--token", "geheim-token"];
const GATEWAY: &[&str] = &["gateway", "--listen", "127.0.0.1:18080=demo"];
const RUN: &[&str] = &["run", "--ns", "web", "--port", "8080"];

struct Output {
    code: i32,
    shown: String,
    errors: String,
}

impl Output {
    #[track_caller]
    fn shows(&self, line: &str) {
        assert!(self.shown.lines().any(|shown| shown == line), "{line}\n{}{}", self.shown, self.errors);
    }

    #[track_caller]
    fn reports(&self, text: &str) {
        assert!(self.errors.contains(text), "{text}\n{}", self.errors);
    }
}

/// Runs the program with these variables and no others that it knows.
fn run(arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    let output = kenger().args(arguments).envs(variables.iter().copied()).output().unwrap();
    Output { code: output.status.code().unwrap(), shown: text(&output.stdout), errors: text(&output.stderr) }
}

/// Checks valid arguments with some more of them.
fn check(valid: &[&str], more: &[&str], variables: &[(&str, &str)]) -> Output {
    let output = run(&[valid, &["--check"], more].concat(), variables);
    assert!(!output.shown.contains("geheim") && !output.errors.contains("geheim"), "{}", output.errors);
    output
}

/// A file with settings, in a directory that is removed with it.
struct File {
    path: PathBuf,
    _directory: TempDir,
}

impl File {
    fn new(contents: &(impl AsRef<[u8]> + ?Sized)) -> Self {
        let directory = TempDir::new().unwrap();
        let path = directory.path().join("kenger.toml");
        std::fs::write(&path, contents).unwrap();
        Self { path, _directory: directory }
    }

    fn path(&self) -> &str {
        self.path.to_str().unwrap()
    }

    fn line(&self, number: usize) -> String {
        format!("{}, line {number}", self.path())
    }
}

/// Valid arguments, a flag with a wrong value, and the beginning of the report.
const WRONG_VALUES: &[(&[&str], &str, &str, &str)] = &[
    (SERVE, "member-id", "0", "member_id: \"0\" is not a whole number from 1"),
    (SERVE, "member-id", "one", "member_id: \"one\" is not a whole number from 1"),
    (SERVE, "members", "1=a:1@a:2,2=b:1@b:2", "members: a cluster has 1, 3 or 5 members, not 2"),
    (SERVE, "members", "1=a:1", "members: \"1=a:1\" is not ID=PEER@API"),
    (SERVE, "members", "", "members: \"\" is not ID=PEER@API"),
    (SERVE, "listen-api", "5000", "listen_api: \"5000\" is not HOST:PORT"),
    (SERVE, "listen-api", "127.0.0.1:70000", "listen_api: \"127.0.0.1:70000\": a port"),
    (SERVE, "listen-peer", "127.0.0.1:5000", "listen_peer: 127.0.0.1:5000 is also the address of listen_api"),
    (SERVE, "store", "mysql", "store: \"mysql\" is not one of sled, redb"),
    (SERVE, "peer-secret", "short", "peer_secret: must have 16 to 4096 bytes, not 5"),
    (SERVE, "peer-secret-file", "/nonexistent/secret", "peer_secret_file: /nonexistent/secret: No such file"),
    (SERVE, "heartbeat-interval", "100", "heartbeat_interval: \"100\" is not a duration from 10ms to 1m"),
    (SERVE, "heartbeat-interval", "-1s", "heartbeat_interval: \"-1s\" is not a duration"),
    (
        SERVE,
        "election-timeout-min",
        "299ms",
        "election_timeout_min: 299ms is less than 3 heartbeats of 100ms",
    ),
    (
        SERVE,
        "election-timeout-max",
        "500ms",
        "election_timeout_max: 500ms is not longer than election_timeout_min",
    ),
    (SERVE, "node-ttl", "0s", "node_ttl: \"0s\" is not a duration from 100ms to 7days"),
    (SERVE, "node-delete-after", "30s", "node_delete_after: 30s is not longer than node_ttl, 30s"),
    (SERVE, "lease-tick", "30s", "lease_tick: 30s is not shorter than node_ttl, 30s"),
    (SERVE, "snapshot-after-entries", "0", "snapshot_after_entries: \"0\" is not a whole number from 1"),
    (SERVE, "snapshot-keep-entries", "1e3", "snapshot_keep_entries: \"1e3\" is not a whole number from 0"),
    (SERVE, "feed-ring", "0", "feed_ring: \"0\" is not a whole number from 1 to 1000000"),
    (SERVE, "register-hosts", "10.0.0.0/99", "register_hosts: \"10.0.0.0/99\" is not a network"),
    (
        SERVE,
        "register-weight-max",
        "10001",
        "register_weight_max: \"10001\" is not a whole number from 0 to 10000",
    ),
    (SERVE, "auto-create-namespace", "maybe", "auto_create_namespace: \"maybe\" is neither true nor false"),
    (SERVE, "tokens", "a,with space", "tokens: a token must have"),
    (SERVE, "log-format", "xml", "log_format: \"xml\" is not one of text, json"),
    (GATEWAY, "log-level", "loud", "log_level: \"loud\" is neither one of off, error,"),
    (GATEWAY, "listen", "nonsense", "listen: \"nonsense\" is not IP:PORT=NAMESPACE"),
    (GATEWAY, "listen", "127.0.0.1:1=a/b", "listen: \"127.0.0.1:1=a/b\": "),
    (GATEWAY, "listen", "127.0.0.1:18080=other", "listen: 127.0.0.1:18080 is listed twice"),
    (GATEWAY, "admin", "here", "admin: \"here\" is not IP:PORT"),
    (GATEWAY, "registry", "ftp://x", "registry: \"ftp://x\" is not an"),
    (GATEWAY, "token", "with space", "token: a token must have"),
    (GATEWAY, "cache-file", "", "cache_file: must not be empty"),
    (GATEWAY, "node-networks", "10.0.0.0/99", "node_networks: \"10.0.0.0/99\""),
    (GATEWAY, "workers", "0", "workers: \"0\" is not a whole number from 1 to 1024"),
    (GATEWAY, "attempts-max", "9", "attempts_max: \"9\" is not a whole number from 1 to 8"),
    (GATEWAY, "forwarded", "maybe", "forwarded: \"maybe\" is not one of append, keep, replace"),
    (GATEWAY, "health-checks", "maybe", "health_checks: \"maybe\" is neither true nor false"),
    (GATEWAY, "health-interval", "2000", "health_interval: \"2000\" is ambiguous: write 2000ms or 2000s"),
    (GATEWAY, "response-timeout", "2000", "response_timeout: \"2000\" is ambiguous"),
    (GATEWAY, "slow-start", "5M", "slow_start: \"5M\" is ambiguous"),
    (GATEWAY, "header-bytes-max", "2M", "header_bytes_max: \"2M\" is not a size from"),
    (GATEWAY, "token-file", "/nonexistent/token", "token_file: token file /nonexistent/token: No such file"),
    (GATEWAY, "health-timeout", "6s", "health_timeout: 6s is longer than health_interval, 5s"),
];

#[test]
fn each_wrong_value_is_reported_with_its_flag_and_the_allowed_values() {
    for &(valid, flag, value, report) in WRONG_VALUES {
        let output = run(&[valid, &[&format!("--{flag}={value}")]].concat(), &[]);
        assert_eq!(
            (output.code, output.shown.as_str()),
            (EXIT_USAGE, ""),
            "--{flag}={value}: {}",
            output.errors
        );
        let mistakes: Vec<_> = output.errors.lines().skip(1).collect();
        let [mistake] = mistakes.as_slice() else { panic!("--{flag}={value}: {}", output.errors) };
        assert!(mistake.trim().starts_with(report), "{report}\n{mistake}");
        assert!(mistake.ends_with(&format!("(flag --{flag})")), "{mistake}");
    }
}

#[test]
fn a_wrong_value_is_reported_before_a_port_is_bound() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let directory = TempDir::new().unwrap();
    let data_dir = directory.path().to_str().unwrap();

    let serve = ["serve", "--token", "t", "--data-dir", data_dir, "--listen-peer", &address];
    let gateway = ["gateway", "--listen", &format!("{address}=demo"), "--admin", "127.0.0.1:0"];
    for (arguments, wrong) in [(&serve[..], "--node-ttl=soon"), (&gateway, "--workers=many")] {
        assert_eq!(run(arguments, &[]).code, EXIT_UNAVAILABLE, "{arguments:?}");
        assert_eq!(run(&[arguments, &[wrong]].concat(), &[]).code, EXIT_USAGE, "{wrong}");
    }
}

#[test]
fn all_mistakes_are_reported_together_with_their_places() {
    let table = "[[tokens]]\nname = \"ci\"\nrole = \"root\"\nsha256 = \"abc\"\n";
    let file = File::new(&format!("store = \"mysql\"\nnode_tll = \"10s\"\nzone = 1\n\n{table}"));
    let output =
        run(&["serve", "--node-ttl", "soon", "--config", file.path()], &[("KENGER_FEED_RING", "-1")]);
    assert_eq!(output.code, EXIT_USAGE, "{}", output.errors);
    output.reports("node_ttl: \"soon\" is not a duration such as 500ms, 30s or 1h30m (flag --node-ttl)");
    output.reports(
        "feed_ring: \"-1\" is not a whole number from 1 to 1000000 (environment variable KENGER_FEED_RING)",
    );
    output.reports(&format!("store: \"mysql\" is not one of sled, redb ({})", file.line(1)));
    output.reports(&format!("node_tll: there is no such setting; did you mean node_ttl? ({})", file.line(2)));
    output.reports(&format!("zone: there is no such setting ({})", file.line(3)));
    output.reports(&format!(
        "tokens: role: \"root\" is not one of read, register, gateway, admin ({})",
        file.line(5)
    ));
    output.reports(&format!("tokens: sha256: a SHA-256 has 64 hexadecimal digits ({})", file.line(5)));
    output.reports("data_dir: is needed");
}

#[test]
fn a_setting_has_the_same_name_and_syntax_as_flag_as_variable_and_in_the_file() {
    let serve = |key, value, in_file| (SERVE, "KENGER_", key, value, in_file);
    let gateway = |key, value, in_file| (GATEWAY, "KENGER_GATEWAY_", key, value, in_file);
    for (valid, prefix, key, value, in_file) in [
        serve("node_ttl", "10s", "\"10s\""),
        serve("feed_ring", "100", "100"),
        serve("metrics_without_token", "true", "true"),
        serve("register_hosts", "10.0.0.0/8,*.example", "[\"10.0.0.0/8\", \"*.example\"]"),
        serve("members", "1=a:1@a:2", "[{ id = 1, peer = \"a:1\", api = \"a:2\" }]"),
        gateway("health_interval", "10s", "\"10s\""),
        serve("node_ttl", "60", "60"),
        serve("log_level", "INFO", "\"INFO\""),
        serve("store", "Redb", "\"Redb\""),
        serve("feed_ring", "10_000", "\"10_000\""),
        serve("metrics_without_token", "1", "1"),
        serve("members", "1=a:1@http://a:2", "[{ id = 1, peer = \"a:1\", api = \"http://a:2\" }]"),
        gateway("header_bytes_max", "64KiB", "\"64KiB\""),
        gateway("health_panic_percent", "30%", "\"30%\""),
        gateway("admin", "localhost:8081", "\"localhost:8081\""),
        (RUN, "KENGER_REGISTRY_", "version", "1.10", "1.10"),
        gateway("workers", "3", "3"),
        gateway("health_checks", "false", "false"),
        gateway("registry", "http://a:1,http://b:1", "[\"http://a:1\", \"http://b:1\"]"),
    ] {
        let (flag, variable) =
            (format!("--{}", key.replace('_', "-")), format!("{prefix}{}", key.to_uppercase()));
        let with_flag = check(valid, &[&flag, value], &[]);
        with_flag.shows(&format!("{key} = {value} (flag {flag})"));
        let with_variable = check(valid, &[], &[(&variable, value)]);
        with_variable.shows(&format!("{key} = {value} (environment variable {variable})"));
        let file = File::new(&format!("{key} = {in_file}\n"));
        let with_file = check(valid, &["--config", file.path()], &[]);
        with_file.shows(&format!("{key} = {value} ({})", file.line(1)));
        assert_eq!((with_flag.code, with_variable.code, with_file.code), (OK, OK, OK));
    }
}

#[test]
fn all_commands_read_files_in_all_encodings() {
    for (settings, secret) in encodings("log_level = 'warn'").iter().zip(&encodings("geheim-geheim-geheim")) {
        let settings = File::new(settings);
        let secret = File::new(secret);
        let serve = ["serve", "--data-dir", "d", "--peer-secret-file", secret.path()];
        for valid in [&serve, GATEWAY, RUN] {
            let output = check(valid, &["--config", settings.path(), "--token-file", secret.path()], &[]);
            output.shows(&format!("log_level = warn ({})", settings.line(1)));
        }
    }
}

#[test]
fn all_commands_accept_a_token_with_a_trailing_newline() {
    for valid in [SERVE, GATEWAY, RUN] {
        let output = check(valid, &["--token", "geheim\r\n"], &[]);
        assert_eq!(output.code, OK, "{}", output.errors);
    }
}

#[test]
fn a_token_variable_that_hides_a_token_file_is_reported() {
    for valid in [GATEWAY, RUN] {
        let output = check(valid, &[], &[("KENGER_TOKEN", "geheim"), ("KENGER_TOKEN_FILE", "/nonexistent")]);
        output.reports("KENGER_TOKEN_FILE is ignored because KENGER_TOKEN is set");
    }
}

#[test]
fn the_token_file_of_a_client_does_not_add_an_admin_token() {
    let file = File::new("geheim-client\n");
    let variables = [("KENGER_TOKEN_FILE", file.path())];
    let output = check(SERVE, &[], &variables);
    output.shows("tokens is not set");
    output.reports("KENGER_TOKEN_FILE is ignored");

    let alone = check(&["serve", "--data-dir", "d"], &[], &variables);
    alone.shows(&format!("tokens = \"token-1\", role admin ({})", file.path()));
}

#[test]
fn a_placeholder_token_causes_a_warning_beyond_loopback() {
    let pinned = format!("kenger1.{}.defaultToken", "0".repeat(64));
    for (token, listen, warns) in [
        ("change-me", "0.0.0.0:5000", true),
        (&pinned, "[::]:5000", true),
        ("change-me", "127.0.0.2:5000", false),
        ("change-me", "localhost:5000", false),
        ("geheim-other", "0.0.0.0:5000", false),
    ] {
        let output =
            check(SERVE, &["--token", token, "--listen-api", listen, "--advertise", "127.0.0.1"], &[]);
        let has_warned = output.errors.contains("\"token-2\" is a well-known placeholder");
        assert_eq!((output.code, has_warned), (OK, warns), "{token} on {listen}: {}", output.errors);
    }
}

#[test]
fn metadata_may_be_a_table() {
    let file = File::new("meta = { dn = 'cn=a,ou=b' }\n");
    check(RUN, &["--config", file.path()], &[]).shows(&format!(r"meta = dn=cn=a\,ou=b ({})", file.line(1)));
}

#[test]
fn a_flag_wins_over_a_variable_and_a_variable_over_the_file() {
    let file = File::new("node_ttl = \"10s\"\nfeed_ring = 100\nlog_level = \"warn\"\n");
    let variables = [("KENGER_CONFIG", file.path()), ("KENGER_NODE_TTL", "11s"), ("KENGER_FEED_RING", "200")];
    let output = check(SERVE, &["--node-ttl", "12s"], &variables);
    assert_eq!(output.code, OK, "{}", output.errors);
    output.shows("node_ttl = 12s (flag --node-ttl)");
    output.shows("feed_ring = 200 (environment variable KENGER_FEED_RING)");
    output.shows(&format!("log_level = warn ({})", file.line(3)));
    output.shows("election_timeout_min = 500ms (default)");
    output.shows("peer_secret is not set");
    output.reports(&format!("the environment variable KENGER_FEED_RING wins over {}", file.line(2)));
    assert!(!Path::new("/nonexistent").exists(), "a check creates nothing");

    let output = check(SERVE, &["--config", file.path()], &[("KENGER_FEED_RING", "")]);
    output.shows(&format!("feed_ring = 100 ({})", file.line(2)));
    assert_eq!(output.errors, "", "an empty variable counts as unset");
}

#[test]
fn a_file_that_cannot_be_read_is_refused_with_the_reason() {
    for (contents, report) in [
        ("node_ttl = \n", "line 1"),
        ("node_ttl\u{a0}= 5\n", "a non-ASCII space (U+00A0)"),
        ("node_ttl = “5s”\n", "a typographic quote"),
        ("node_ttl = [1, 2]\n", "node_ttl: takes one value, not a list"),
        ("[node_ttl]\nseconds = 1\n", "node_ttl: takes a string, not a table"),
        ("[[tokens]]\nname = \"x\"\nrole = \"read\"\ntokne = \"y\"\n", "tokens: unknown field `tokne`"),
        ("[[members]]\nid = 1\npeer = \"a:1\"\n", "members: missing field `api`"),
    ] {
        let file = File::new(contents);
        let output = check(SERVE, &["--config", file.path()], &[]);
        assert_eq!(output.code, EXIT_USAGE, "{contents}: {}", output.errors);
        output.reports(report);
        output.reports(file.path());
    }
    for valid in [SERVE, GATEWAY] {
        let output = check(valid, &["--config", "/nonexistent/kenger.toml"], &[]);
        assert_eq!(output.code, EXIT_USAGE);
        output.reports("/nonexistent/kenger.toml: No such file");
    }
}

#[test]
fn the_file_has_members_tokens_and_listeners_as_tables() {
    let members: String = (1..=3)
        .map(|id| format!("[[members]]\nid = {id}\npeer = \"m{id}:5001\"\napi = \"m{id}:5000\"\n"))
        .collect();
    let file = File::new(&format!(
        "member_id = 2\ndata_dir = \"/nonexistent/kenger\"\npeer_secret = \"geheim-geheim-geheim\"\n{members}\
         [[tokens]]\nname = \"ci\"\nrole = \"register\"\nnamespaces = [\"shop\"]\nconfig = true\ntoken = \"geheim\"\n"
    ));
    let output = check(&["serve"], &["--config", file.path()], &[]);
    assert_eq!(output.code, OK, "{}", output.errors);
    output.shows(&format!(
        "members = 1=m1:5001@m1:5000,2=m2:5001@m2:5000,3=m3:5001@m3:5000 ({})",
        file.line(4)
    ));
    output.shows(&format!("tokens = \"ci\", role register, config ({})", file.line(16)));

    let file = File::new("[[listen]]\naddress = \"127.0.0.1:7\"\nnamespace = \"shop\"\n");
    let output = check(&["gateway"], &["--config", file.path()], &[]);
    assert_eq!(output.code, OK, "{}", output.errors);
    output.shows(&format!("listen = 127.0.0.1:7=shop ({})", file.line(1)));
    output.shows("cache_file = kenger-gateway-127.0.0.1-7.cache (default)");
}

#[test]
fn values_of_release_0_1_are_still_accepted() {
    check(GATEWAY, &["--health-checks", "off"], &[]).shows("health_checks = off (flag --health-checks)");
    check(GATEWAY, &["--cache-file", "off"], &[]).shows("cache_file = off (flag --cache-file)");
    check(GATEWAY, &[], &[("KENGER_LOG_LEVEL", "warn")])
        .shows("log_level = warn (environment variable KENGER_LOG_LEVEL)");
    check(GATEWAY, &[], &[("KENGER_LOG_LEVEL", "warn"), ("KENGER_GATEWAY_LOG_LEVEL", "debug")])
        .shows("log_level = debug (environment variable KENGER_GATEWAY_LOG_LEVEL)");
    check(GATEWAY, &["--listen", "127.0.0.1:1=a,127.0.0.1:2=b"], &[])
        .shows("listen = 127.0.0.1:18080=demo,127.0.0.1:1=a,127.0.0.1:2=b (flag --listen)");
    check(SERVE, &["--insecure-no-auth=false"], &[])
        .shows("insecure_no_auth = false (flag --insecure-no-auth)");
}

#[test]
fn tokens_of_all_sources_count_but_the_variable_of_clients_only_alone() {
    let file =
        File::new("data_dir = \"d\"\n[[tokens]]\nname = \"ci\"\nrole = \"read\"\ntoken = \"geheim-ci\"\n");
    let tokens = |arguments: &[&str], variable: &str| {
        let output = check(&["serve"], arguments, &[(variable, "geheim")]);
        let tokens = output.shown.lines().filter_map(|line| line.strip_prefix("token")?.split_once(" = "));
        let names: Vec<_> =
            tokens.filter_map(|(_, token)| token.split(" (").next()).map(str::to_owned).collect();
        (names.join("; "), output.errors)
    };
    let (ci, admin) = ("\"ci\", role read", "\"token-1\", role admin");
    let config = ["--config", file.path()];
    assert_eq!(tokens(&config, "KENGER_TOKENS").0, format!("{ci}; {admin}"));
    let (names, warning) = tokens(&config, "KENGER_TOKEN");
    assert_eq!(names, ci);
    assert!(
        warning.contains("KENGER_TOKEN is ignored because there are tokens in flags or in the file"),
        "{warning}"
    );
    assert_eq!(
        tokens(&["--data-dir", "d"], "KENGER_TOKEN"),
        (admin.to_owned(), String::new()),
        "as in Compose"
    );
    let (names, warning) = tokens(&["--data-dir", "d", "--insecure-no-auth"], "KENGER_TOKEN");
    assert!(names.is_empty() && warning.contains("because of --insecure-no-auth"), "{names} {warning}");

    // A plain token that the file has, too, keeps its role.
    let output = check(&["serve"], &config, &[("KENGER_TOKENS", "geheim-ci")]);
    assert!(!output.shown.contains("role admin"), "{}", output.shown);
}

#[test]
fn a_member_needs_its_place_in_the_cluster_a_token_and_a_secret() {
    const THREE: &str = "1=a:1@a:2,2=b:1@b:2,3=c:1@c:2";
    let serve = |more: &[&str]| check(&["serve", "--data-dir", "/nonexistent/kenger"], more, &[]);
    for (more, report) in [
        (&[][..], "token: give at least one token"),
        (
            &["--token", "geheim-t", "--member-id", "1", "--members", THREE],
            "peer_secret: several members need one",
        ),
        (&["--token", "geheim-t", "--insecure-no-auth"], "insecure_no_auth: tokens are given, too"),
        (
            &["--insecure-no-auth", "--members", THREE],
            "member_id: is needed: which of the members 1, 2, 3 is this?",
        ),
        (
            &["--insecure-no-auth", "--members", THREE, "--member-id", "4"],
            "member_id: 4 is not one of the members",
        ),
        (
            &["--insecure-no-auth", "--listen-api", "0.0.0.0:5000"],
            "advertise: is needed, or `members`: other machines cannot reach this member at 0.0.0.0:5000",
        ),
    ] {
        let output = serve(more);
        assert_eq!(output.code, EXIT_USAGE, "{more:?}: {}", output.errors);
        output.reports(report);
    }
    for more in [
        &["--insecure-no-auth"][..],
        &["--insecure-no-auth", "true"],
        &["--insecure-no-auth", "--member-id", "1", "--members", THREE],
        &["--token", "geheim-a", "--token", "geheim-b", "--token", "geheim-a"],
    ] {
        let output = serve(more);
        assert_eq!(output.code, OK, "{more:?}: {}", output.errors);
    }
}

#[test]
fn kenger_run_has_the_variables_of_kengerkit_and_kengerctl() {
    let variables = [
        ("KENGER_REGISTRY_HOST", "192.0.2.17"),
        ("KENGER_REGISTRY_PORT", "8080"),
        ("KENGER_REGISTRY_NAMESPACE", "web"),
        ("KENGER_REGISTRY_WEIGHT", "50"),
        ("KENGER_REGISTRY_HEALTH_PATH", "/healthz"),
        ("KENGER_REGISTRY_HEARTBEAT_INTERVAL", "10"),
        ("KENGER_ENDPOINTS", "192.0.2.1:5000"),
        ("KENGER_TOKEN", "geheim"),
    ];
    let output = check(&["run"], &[], &variables);
    assert_eq!((output.code, output.errors.as_str()), (OK, ""));
    for (variable, value) in variables {
        let value = if value == "geheim" { "…" } else { value };
        let shown = format!(" = {value} (environment variable {variable})");
        assert!(output.shown.contains(&shown), "{shown}: {}", output.shown);
    }

    let file = File::new("geheim-file\n");
    let flags = ["--token-file", file.path(), "--meta", "b", "--heartbeat-interval", "0"];
    let output = check(&["run"], &flags, &variables);
    assert_eq!(output.code, EXIT_USAGE);
    output.reports("meta: \"b\" is not KEY=VALUE (flag --meta)");
    output.reports("heartbeat_interval: \"0\" is not a duration from 1ms");
    assert_eq!(output.errors.lines().count(), 3, "{}", output.errors);
}

#[test]
fn a_misspelt_variable_causes_a_warning() {
    let warning =
        "there is no setting for the environment variable \"KENGER_NODE_TLT\"; did you mean KENGER_NODE_TTL?";
    // The misspelt setting may be a secret, so only its name is shown.
    let variables = [("KENGER_NODE_TLT", "geheim"), ("KENGER_GATEWAY_ADMIN", "127.0.0.1:1")];
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let directory = TempDir::new().unwrap();
    let (address, data_dir) = (taken.local_addr().unwrap().to_string(), directory.path().to_str().unwrap());
    let starts = ["serve", "--token", "t", "--data-dir", data_dir, "--listen-peer", &address];
    for (arguments, code) in [
        (&[SERVE, &["--check"]].concat()[..], OK),
        (&[GATEWAY, &["--check"]].concat(), OK),
        (&["serve"], EXIT_USAGE),
        (&["gateway"], EXIT_USAGE),
        (&starts, EXIT_UNAVAILABLE),
    ] {
        let output = run(arguments, &variables);
        assert_eq!(output.code, code, "{}", output.errors);
        output.reports(warning);
        assert!(
            !output.errors.contains("geheim") && !output.errors.contains("GATEWAY_ADMIN"),
            "{}",
            output.errors
        );
    }
}

#[test]
fn unknown_flags_end_with_64_and_help_with_0() {
    for (arguments, code) in [
        (&["serve", "--data-dri", "x"][..], EXIT_USAGE),
        (&["sevre"], EXIT_USAGE),
        (&[], EXIT_USAGE),
        (&["--help"], OK),
        (&["serve", "--help"], OK),
        (&["gateway", "--help"], OK),
        (&["run", "--help"], OK),
        (&["--version"], OK),
    ] {
        let output = run(arguments, &[("KENGER_PEER_SECRET", "geheim")]);
        assert_eq!(output.code, code, "{arguments:?}: {}", output.errors);
        assert!(!output.shown.contains("geheim"));
    }
}
