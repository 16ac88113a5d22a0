//! `kengerctl config exec` and `config watch --output` with a real member, and the manual's Node service.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use base64::prelude::{BASE64_STANDARD, Engine};
use nix::unistd::geteuid;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::process::Command;

use crate::support::{Cluster, TOKEN, eventually, free_address, kenger, skip, text};

const MANUAL: &str = include_str!("../../../docs/configure-programs.md");

async fn until_file_has(path: &Path, expected: &Value) {
    let read = || serde_json::from_slice::<Value>(&fs::read(path).ok()?).ok();
    eventually(&format!("the file has {expected}"), async || read().as_ref() == Some(expected)).await;
}

fn watch(cluster: &Cluster, line: &str, then: &str) -> Command {
    let mut command = cluster.command(&format!("config watch {line} --then"));
    command.arg(then).current_dir(cluster.directory());
    command
}

#[tokio::test]
async fn exec_waits_for_the_registry_and_becomes_the_program() {
    let mut cluster = Cluster::start(1).await;
    cluster.json("config batch shop.db.url=a$b shop.max-size=5 shop.port=80 shopping.x=1").await;
    cluster.json(r#"config set shop.limits {"a":[1]} --type json"#).await;
    cluster.kill(1);
    assert_eq!(cluster.ctl("config exec shop. --timeout 1s -- true").await.0, 69);

    let mut command = cluster.command("config exec shop. --timeout 60s -- sh -c");
    let child =
        command.arg("echo $$ $DB_URL $MAX_SIZE $LIMITS $PORT; exit 3").env("PORT", "80").spawn().unwrap();
    let pid = child.id().unwrap();
    cluster.start_member(1);

    let output = child.wait_with_output().await.unwrap();
    assert_eq!(
        (output.status.code(), text(&output.stdout)),
        (Some(3), format!("{pid} a$b 5 {{\"a\":[1]}} 80\n"))
    );
}

#[tokio::test]
async fn exec_keeps_the_spelling_of_names_and_lets_a_later_prefix_override() {
    let cluster = Cluster::start(1).await;
    cluster
        .json("config batch all.own_proxy=a all.OWN_PROXY=b all.SAML2_IDP_x509=c all.db_url=d shop.db.url=e")
        .await;
    let mut command = cluster.command("config exec all. shop. -- sh -c");
    let output =
        command.arg("echo $own_proxy $OWN_PROXY $SAML2_IDP_x509 $SAML2_IDP_X509 $db_url,$DB_URL").output();
    assert_eq!(text(&output.await.unwrap().stdout), "a b c c ,e\n");
    assert_eq!(cluster.ctl("config exec all. shpo. -- true").await.0, 66);
}

#[tokio::test]
async fn exec_reads_the_registry_of_its_kenger_run() {
    let cluster = Cluster::start(1).await;
    cluster.json("config set shop.db staging").await;

    for other in [None, Some(free_address().to_string())] {
        let mut run = Command::from(kenger());
        run.args(["run", "--ns", "shop", "--host", "127.0.0.1", "--port", "auto", "--registry"]);
        run.args([&cluster.api_address(1).to_string(), "--", env!("CARGO_BIN_EXE_kengerctl")]);
        run.args(["config", "exec", "shop.", "--", "sh", "-c", "echo $DB,$KENGER_ENDPOINTS"]);
        run.env("KENGER_TOKEN", TOKEN).envs(other.iter().map(|address| ("KENGER_ENDPOINTS", address)));

        let output = run.output().await.unwrap();
        let expected = format!("staging,{}\n", other.unwrap_or_default());
        assert_eq!(text(&output.stdout), expected, "{}", text(&output.stderr));
    }
}

#[tokio::test]
async fn exec_starts_no_program_with_a_wrong_environment() {
    let cluster = Cluster::start(1).await;
    let put = |key, value| json!({"key": key, "value": value, "value_type": "json"});
    let batch = json!({"put": [
        put("twice.a.b", json!("hidden")),
        put("twice.A_B", json!("hidden")),
        put("existing.port", json!("hidden")),
        put("nul.a", json!("hidden\0")),
        put("binary.a", json!({"consul_base64": "/w=="})),
        put("long.a", json!("x".repeat((128 << 10) - 2))),
        put("longest.a", json!("x".repeat((128 << 10) - 3))),
        put("folder/", json!("")),
        put("folder/a", json!("hidden")),
        put("nameless.", json!("hidden")),
        put("digit.1a", json!("hidden")),
        put("part.a.b", json!("hidden")),
    ]});
    let file = cluster.directory().join("batch.json");
    fs::write(&file, batch.to_string()).unwrap();
    cluster.json(&format!("config batch --file {}", file.display())).await;
    let created = cluster.json("token create part --role read --read-config part.a.").await;
    let limited = format!("part. --token {}", created["token"].as_str().unwrap());

    for (prefix, code, cause) in [
        ("longest.", 0, ""),
        ("folder/", 0, ""),
        ("nameless.", 64, "needs a name"),
        ("none.", 66, "no configuration keys"),
        (&limited, 77, "does not cover"),
        ("twice.", 73, "both set the variable A_B"),
        ("existing.", 73, "would change the variable PORT"),
        ("nul.", 64, "binary"),
        ("binary.", 64, "binary"),
        ("long.", 64, "128 KiB"),
        ("digit.", 64, "no digit"),
        ("twice", 64, "separator"),
    ] {
        let mut command = cluster.command(&format!("config exec {prefix} -- echo started"));
        let output = command.env("PORT", "1").output().await.unwrap();
        let err = text(&output.stderr);
        assert_eq!(
            (output.status.code(), output.stdout.is_empty()),
            (Some(code), code != 0),
            "{prefix}: {err}"
        );
        assert!(err.contains(cause) && !err.contains("hidden"), "{err}");
    }
}

#[tokio::test]
async fn the_file_follows_the_values_and_outlasts_an_outage() {
    let mut cluster = Cluster::start(1).await;
    cluster.json("config batch shop.a=1 shop.b=1 other=1").await;
    let path = cluster.directory().join("shop.json");
    let runs = cluster.directory().join("runs");
    let has_run = async |times| {
        eventually("the command has run", async || fs::read(&runs).is_ok_and(|it| it.len() == times)).await;
    };
    let start =
        |cluster: &Cluster| watch(cluster, "shop. --output shop.json", "echo >> runs").spawn().unwrap();

    let mut watcher = start(&cluster);
    until_file_has(&path, &json!({"shop.a": "1", "shop.b": "1"})).await;
    has_run(1).await;
    assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);

    fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
    if geteuid().is_root() {
        chown(&path, Some(1), Some(2)).unwrap();
    }
    let identity = || fs::metadata(&path).map(|it| (it.uid(), it.gid(), it.mode())).unwrap();
    let before = identity();
    cluster.json("config batch shop.a=2 --delete shop.b").await;
    until_file_has(&path, &json!({"shop.a": "2"})).await;
    has_run(2).await;
    assert_eq!(identity(), before);

    watcher.kill().await.unwrap();
    cluster.kill(1);
    let _watcher = start(&cluster);
    cluster.start_member(1);
    cluster.wait_until_ready(1).await;
    has_run(3).await;
    until_file_has(&path, &json!({"shop.a": "2"})).await;
    cluster.json("config delete shop.a").await;
    until_file_has(&path, &json!({})).await;
    has_run(4).await;
}

#[tokio::test]
async fn the_command_runs_at_most_every_three_seconds_and_its_failure_ends_the_watcher() {
    let cluster = Cluster::start(1).await;
    cluster.json("config set shop.a 0").await;
    let then = "date +%s >> runs; ! grep -q last shop.json";
    let watcher = watch(&cluster, "shop. --output shop.json", then).spawn().unwrap();
    let runs = cluster.directory().join("runs");
    eventually("the command has run", async || runs.exists()).await;
    for value in ["1", "2", "3", "4", "5", "6", "7", "last"] {
        cluster.json(&format!("config set shop.a {value}")).await;
    }

    let output = watcher.wait_with_output().await.unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("--then failed with exit status: 1"), "{output:?}");
    let seconds =
        Vec::from_iter(fs::read_to_string(runs).unwrap().lines().map(|line| line.parse::<u64>().unwrap()));
    assert!(seconds.windows(2).all(|pair| pair[1] >= pair[0] + 3), "{seconds:?}");
}

#[tokio::test]
async fn a_last_key_that_was_deleted_meanwhile_leaves_the_file_but_an_unknown_one_stays() {
    let cluster = Cluster::start(1).await;
    cluster.json("config set shop.password old").await;
    cluster.json("config delete shop.password").await;
    let created = cluster.json("token create shop --role read --read-config shop.").await;
    let path = cluster.directory().join("shop.json");
    let line = format!("shop. --output shop.json --token {}", created["token"].as_str().unwrap());

    let write = |content: &str, age: u64| {
        fs::write(&path, content).unwrap();
        let file = fs::File::open(&path).unwrap();
        file.set_modified(file.metadata().unwrap().modified().unwrap() - Duration::from_secs(age)).unwrap();
    };
    let only_deleted = r#"{"shop.password": "old"}"#;

    // The second file is newer than the deletion, as after a restore.
    for (content, age) in [(r#"{"shop.password": "old", "shop.user": "ann"}"#, 3_600), (only_deleted, 0)] {
        write(content, age);
        let log = cluster.directory().join("log");
        let mut watcher =
            watch(&cluster, &line, "true").stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
        eventually("it says why", async || fs::read_to_string(&log).unwrap().contains("the file stays"))
            .await;
        watcher.kill().await.unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), content);
    }

    write(only_deleted, 3_600);
    let _watcher = watch(&cluster, &line, "true").spawn().unwrap();
    until_file_has(&path, &json!({})).await;
}

#[tokio::test]
async fn a_mistake_leaves_the_file_as_it_is() {
    let cluster = Cluster::start(1).await;
    cluster.json("config batch shop.a.a=1 shop.b=1").await;
    let path = cluster.directory().join("shop.json");
    fs::write(&path, "{}").unwrap();
    fs::write(cluster.directory().join(".env"), "A=1").unwrap();
    fs::write(cluster.directory().join("own.json"), r#"{"shop.b": 1, "name": "shop"}"#).unwrap();
    fs::write(cluster.directory().join("shop.pid"), "17\n").unwrap();
    symlink(&path, cluster.directory().join("link.json")).unwrap();
    let created = cluster.json("token create part --role read --read-config shop.a.").await;

    for (line, code) in [
        (format!("shop. --output shop.json --token {}", created["token"].as_str().unwrap()), 77),
        ("shop. --output .env".to_owned(), 1),
        ("shop. --output own.json".to_owned(), 1),
        ("--output own.json".to_owned(), 64),
        ("shop --output own.json".to_owned(), 64),
        ("shop. --output shop.pid".to_owned(), 1),
        ("shop. --output link.json".to_owned(), 1),
        ("shop. --output missing/shop.json".to_owned(), 1),
        ("shop. --output yaml".to_owned(), 64),
        ("shop. --output json".to_owned(), 64),
        ("shop. --output shop.json --since 1".to_owned(), 64),
    ] {
        let output = watch(&cluster, &line, "true").output().await.unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {}", text(&output.stderr));
    }

    fs::write(&path, "\n").unwrap();
    let log = cluster.directory().join("log");
    let mut command = watch(&cluster, "shpo. --output shop.json", "true");
    let _watcher = command.stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
    eventually("it says why", async || fs::read_to_string(&log).unwrap().contains("no configuration keys"))
        .await;
    assert_eq!(fs::read_to_string(&path).unwrap(), "\n");
}

/// The service that the manual's one calls. Like a database, it accepts some users, each with its own password.
#[derive(Default)]
struct Stock {
    accounts: BTreeSet<String>,
    last_login: String,
}

async fn start_stock(stock: Arc<Mutex<Stock>>) -> String {
    let respond = async move |headers: HeaderMap| {
        let login = BASE64_STANDARD.decode(&headers["authorization"].as_bytes()["Basic ".len()..]).unwrap();
        let mut stock = stock.lock().unwrap();
        stock.last_login = text(&login);
        if stock.accounts.contains(&stock.last_login) { StatusCode::OK } else { StatusCode::UNAUTHORIZED }
    };
    let listener = TcpListener::bind(free_address()).await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, Router::new().fallback(respond)).await });
    url
}

#[tokio::test]
async fn the_manuals_node_service_gets_rotated_passwords_without_a_failed_request() {
    if !Command::new("node").args(["-e", "fetch"]).output().await.is_ok_and(|it| it.status.success()) {
        return skip("the manual's Node service", "needs Node 18");
    }
    let cluster = Cluster::start(1).await;
    let directory = cluster.directory();
    let script = MANUAL.split_once("```js\n").unwrap().1.split_once("```").unwrap().0;
    fs::write(directory.join("shop.js"), script).unwrap();

    let stock = Arc::new(Mutex::new(Stock::default()));
    let url = start_stock(Arc::clone(&stock)).await;
    let rotate = async |number: usize| {
        let login = format!("shop-{number}:secret-{number}");
        stock.lock().unwrap().accounts.insert(login.clone());
        cluster
            .json(&format!("config batch shop.stock.user=shop-{number} shop.stock.password=secret-{number}"))
            .await;
        login
    };
    cluster.json(&format!("config set shop.env.stock.url {url}")).await;
    rotate(0).await;

    let mut watcher = cluster.command("config watch shop.stock. --output stock.json");
    let _watcher = watcher.current_dir(directory).spawn().unwrap();
    eventually("the file exists", async || directory.join("stock.json").exists()).await;
    let address = free_address();
    let mut node = cluster.command("config exec shop.env. -- node shop.js");
    node.env("HOST", address.ip().to_string()).env("PORT", address.port().to_string());
    let _node = node.current_dir(directory).spawn().unwrap();

    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let request =
        async || client.get(format!("http://{address}")).send().await.map(|response| response.status());
    eventually("the service listens", async || request().await.is_ok()).await;

    let visitor = async {
        loop {
            assert_eq!(request().await.unwrap(), StatusCode::OK);
        }
    };
    let rotations = async {
        for number in 1..=10 {
            let login = rotate(number).await;
            eventually("the new user logs in", async || stock.lock().unwrap().last_login == login).await;
            stock.lock().unwrap().accounts = [login].into();
        }
    };
    tokio::select! {
        () = visitor => {}
        () = rotations => {}
    }
}
