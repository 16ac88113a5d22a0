//! A restored backup grants no access that the replaced data directory has withdrawn.

use std::collections::BTreeSet;
use std::fs;

use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use crate::recovery::run;
use crate::support::{Cluster, TOKEN, eventually, text};

fn request(cluster: &Cluster, method: Method, path: &str) -> RequestBuilder {
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    client.request(method, format!("http://{}{path}", cluster.api_address(1)))
}

async fn post(cluster: &Cluster, token: &str, path: &str, body: Value) -> Value {
    let response = request(cluster, Method::POST, path).bearer_auth(token).json(&body).send().await.unwrap();
    assert_eq!(response.status(), 200, "{path}");
    response.json::<Value>().await.unwrap()["data"].take()
}

async fn create(cluster: &Cluster, name: &str, rights: Value) -> String {
    let body = json!({"name": name, "rights": rights, "ttl_seconds": 3_600});
    post(cluster, TOKEN, "/api/token/create", body).await["token"].as_str().unwrap().to_owned()
}

async fn admin(cluster: &Cluster, name: &str) -> String {
    create(cluster, name, json!({"role": "admin"})).await
}

async fn revoke(cluster: &Cluster, name: &str) {
    post(cluster, TOKEN, "/api/token/revoke", json!({"name": name})).await;
}

async fn is_accepted(cluster: &Cluster, token: &str) -> bool {
    let response =
        request(cluster, Method::GET, "/api/upstream/node/list").bearer_auth(token).send().await.unwrap();
    assert!([200, 401].contains(&response.status().as_u16()), "{response:?}");
    response.status() == 200
}

async fn back_up(cluster: &Cluster, name: &str) -> String {
    let file = cluster.directory().join(name).to_str().unwrap().to_owned();
    cluster.json(&format!("backup {file}")).await;
    file
}

/// Restores the files one after the other, and starts the member. Returns the output of the last restore.
async fn restore(cluster: &mut Cluster, files: &[&str]) -> String {
    let mut printed = String::new();
    for file in files {
        let (code, output) = run(cluster, 1, "restore", &[file, "--yes", "--drop-tokens"]);
        assert_eq!(code, 0, "{output}");
        printed = output;
    }
    cluster.start_member(1);
    cluster.wait_until_ready(1).await;
    printed
}

/// Adds the entries of the history to `seen`, and fails if an id has had another entry.
async fn check_history(cluster: &Cluster, seen: &mut BTreeSet<(u64, String)>) {
    let history = cluster.json("history").await;
    for entry in history.as_array().unwrap() {
        seen.insert((entry["id"].as_u64().unwrap(), format!("{} {}", entry["time"], entry["action"])));
    }
    assert_eq!(seen.iter().map(|(id, _)| id).collect::<BTreeSet<_>>().len(), seen.len(), "{seen:?}");
}

async fn ca(cluster: &Cluster) -> String {
    request(cluster, Method::GET, "/api/tls/ca").send().await.unwrap().text().await.unwrap()
}

#[tokio::test]
async fn what_the_newer_directory_has_closed_stays_closed_and_without_it_the_rest_is_listed() {
    let mut cluster = Cluster::start(1).await;
    let kept = admin(&cluster, "kept").await;
    let revoked = admin(&cluster, "revoked").await;
    let rotated = admin(&cluster, "rotated").await;
    let invitation = create(&cluster, "invited", json!({"role": "read", "invites": ["gateway"]})).await;
    let listed = |tokens: &[&str]| json!({"key": "api_tokens", "value": tokens, "value_type": "json"});
    post(&cluster, TOKEN, "/api/config/add", listed(&["stays", "removed"])).await;
    let login = request(&cluster, Method::POST, "/ui/login").header("x-api-token", TOKEN).json(&json!({}));
    let login = login.send().await.unwrap();
    let cookie = login.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap().to_owned();
    cluster.json("webhook set http://127.0.0.1:9/hook --events rollouts").await;
    let first_ca = ca(&cluster).await;
    let older = back_up(&cluster, "older.backup").await;

    let between = admin(&cluster, "between").await;
    let revoked_between = admin(&cluster, "revoked-between").await;
    let later = back_up(&cluster, "later.backup").await;

    revoke(&cluster, "revoked").await;
    revoke(&cluster, "revoked-between").await;
    // More often than a name remembers its earlier tokens.
    for _ in 0..6 {
        revoke(&cluster, "rotated").await;
        admin(&cluster, "rotated").await;
    }
    post(&cluster, &invitation, "/api/token/redeem", json!({"machine": "edge"})).await;
    post(&cluster, TOKEN, "/api/config/update", listed(&["stays"])).await;
    for path in ["/api/tls/rotate", "/api/tls/retire", "/api/tls/require"] {
        post(&cluster, TOKEN, path, json!({})).await;
    }
    let mut seen = BTreeSet::new();
    check_history(&cluster, &mut seen).await;
    cluster.kill(1);

    // The operator repeats the command, and then finds that the later backup is the right one.
    for (files, has_between) in [(&[&*older, &*older][..], false), (&[&*later], true)] {
        let output = restore(&mut cluster, files).await;
        assert!(
            output.contains("closed      invitation \"invited\"") && output.contains("newer data"),
            "{output}"
        );
        for token in [&revoked, &revoked_between, &rotated, &invitation, "removed"] {
            assert!(!is_accepted(&cluster, token).await, "{token}");
        }
        assert!(is_accepted(&cluster, &kept).await && is_accepted(&cluster, "stays").await);
        assert_eq!(is_accepted(&cluster, &between).await, has_between);

        let page = request(&cluster, Method::GET, "/ui/").header("cookie", &cookie).send().await.unwrap();
        assert_eq!(page.status(), 401);
        assert_eq!(cluster.json("tls status").await["required"], true);
        eventually("the CA is published", async || ca(&cluster).await.contains("BEGIN")).await;
        assert!(!ca(&cluster).await.contains(&first_ca));
        assert!(cluster.ctl("history").await.1.contains("restored from the backup of"));
        check_history(&cluster, &mut seen).await;
        cluster.kill(1);
    }

    // A new cluster on a new machine knows nothing about the backup, and its CA must not replace the backup's.
    // The operator has kept the secret that seals the backup's keys.
    let secret_file = cluster.data_dir(1).join(kenger_cluster::GENERATED_SECRET_FILE);
    let secret = fs::read(&secret_file).unwrap();
    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    fs::create_dir(cluster.data_dir(1)).unwrap();
    fs::write(&secret_file, secret).unwrap();
    restore(&mut cluster, &[]).await;
    admin(&cluster, "kept").await;
    cluster.kill(1);
    let output = restore(&mut cluster, &[&older]).await;
    for open in [
        "token \"revoked\" (admin)",
        "invitation \"invited\"",
        "2 of the tokens in api_tokens",
        "plaintext",
        "the webhook to http://127.0.0.1:9",
    ] {
        assert!(output.contains(&format!("open        {open}")), "{output}");
    }
    assert!(output.contains("revocations are undone") && !output.contains("closed"), "{output}");
    assert!(is_accepted(&cluster, &kept).await);
    eventually("the backup's CA is back", async || ca(&cluster).await == first_ca).await;
    check_history(&cluster, &mut seen).await;
}

#[tokio::test]
async fn a_restore_that_is_rolled_back_keeps_the_ca_and_the_later_tokens() {
    let mut cluster = Cluster::start(1).await;
    eventually("there is a CA", async || ca(&cluster).await.contains("CERTIFICATE")).await;
    let first_ca = ca(&cluster).await;
    let file = back_up(&cluster, "older.backup").await;
    let later = admin(&cluster, "shop").await;
    cluster.kill(1);
    assert!(cluster.data_dir(1).join("generated-secret").exists());
    assert_eq!(run(&cluster, 1, "restore", &[&file, "--yes", "--drop-tokens"]).0, 0);

    let restored = cluster.directory().join("restored");
    fs::rename(cluster.data_dir(1), &restored).unwrap();
    fs::rename(restored.join("replaced-1"), cluster.data_dir(1)).unwrap();
    let (code, output) = run(&cluster, 1, "restore", &[&file, "--yes", "--keep-tokens"]);
    assert!(code == 0 && output.contains("clients keep their pin"), "{output}");

    restore(&mut cluster, &[]).await;
    assert!(is_accepted(&cluster, &later).await);
    eventually("the CA is back", async || ca(&cluster).await == first_ca).await;
}

#[tokio::test]
async fn tokens_issued_after_the_backup_are_named_first_and_kept_only_on_request() {
    let mut cluster = Cluster::start(1).await;
    let old = admin(&cluster, "shop").await;
    let same_name = admin(&cluster, "edge").await;
    let file = back_up(&cluster, "older.backup").await;

    revoke(&cluster, "edge").await;
    let rotated = [admin(&cluster, "shop-2").await, admin(&cluster, "edge").await, "listed".to_owned()];
    revoke(&cluster, "shop").await;
    post(&cluster, &rotated[1], "/api/inventory/claim", json!({"machine": "127.0.0.9"})).await;
    let listed = json!({"key": "api_tokens", "value": ["listed"], "value_type": "json"});
    post(&cluster, TOKEN, "/api/config/add", listed).await;
    cluster.kill(1);

    let tokens = ["token \"shop-2\" (admin)", "token \"edge\" (admin)", "1 of the tokens in api_tokens"];
    for flags in [&[][..], &["--yes"], &["--dry-run"]] {
        let (code, output) = run(&cluster, 1, "restore", &[&[&*file], flags].concat());
        assert!(code == 64 && output.contains("add --keep-tokens or --drop-tokens"), "{output}");
        assert!(tokens.iter().all(|token| output.contains(&format!("lost        {token}"))), "{output}");
    }
    assert_eq!(run(&cluster, 1, "restore", &[&file, "--yes", "--keep-tokens", "--drop-tokens"]).0, 64);
    assert_eq!(run(&cluster, 1, "restore", &[&file, "--dry-run", "--drop-tokens"]).0, 0);
    assert!(!cluster.data_dir(1).join("replaced-1").exists());

    for (flags, fate) in [(&["--drop-tokens"][..], "lost"), (&["--keep-tokens"], "kept")] {
        let (code, output) = run(&cluster, 1, "restore", &[&[&*file], flags].concat());
        assert!(code == 64 && output.contains("use --yes"), "{output}");
        assert!(tokens.iter().all(|token| output.contains(&format!("{fate}        {token}"))), "{output}");
    }

    for (flags, is_kept) in [(&["--yes", "--keep-tokens"][..], true), (&["--yes", "--drop-tokens"], false)] {
        let (code, output) = run(&cluster, 1, "restore", &[&[&*file], flags].concat());
        assert_eq!(code, 0, "{output}");
        restore(&mut cluster, &[]).await;
        for token in &rotated {
            assert_eq!(is_accepted(&cluster, token).await, is_kept, "{token}");
        }
        assert!(!is_accepted(&cluster, &old).await && !is_accepted(&cluster, &same_name).await);
        let claims =
            request(&cluster, Method::GET, "/api/inventory/claims").bearer_auth(TOKEN).send().await.unwrap();
        assert_eq!(claims.text().await.unwrap().contains("127.0.0.9"), is_kept);
        cluster.kill(1);
    }

    for flags in [&["--yes", "--keep-tokens"][..], &["--yes", "--drop-tokens"], &["--yes"]] {
        fs::remove_dir_all(cluster.data_dir(1)).unwrap();
        let (code, output) = run(&cluster, 1, "restore", &[&[&*file], flags].concat());
        assert!(code == 0 && output.contains("as of the backup"), "{output}");
    }
}

/// Returns the lines that compare the backup with the data directory.
fn plan(output: &str) -> Vec<&str> {
    let titles = ["warning ", "closed ", "open ", "access ", "reverted ", "lost ", "kept "];
    output.lines().filter(|line| titles.iter().any(|title| line.starts_with(title))).collect()
}

/// Returns the spec of each route by its name.
async fn routes(cluster: &Cluster) -> Value {
    let routes = cluster.json("route list").await;
    let routes = routes.as_array().unwrap().iter();
    routes.map(|route| (route["name"].as_str().unwrap(), route["spec"].clone())).collect()
}

#[tokio::test]
async fn newer_passwords_and_allow_lists_stay_and_what_goes_back_is_listed_first() {
    let mut cluster = Cluster::start(1).await;
    let password = |salt: &str| {
        let file = cluster.directory().join(salt);
        fs::write(&file, format!("ann:$apr1${salt}${}", "a".repeat(22))).unwrap();
        format!("--password-file {}", file.display())
    };
    let (old, new) = (password("old"), password("new"));
    for line in [
        "route set shop.test shop",
        "route set wiki.test wiki",
        &format!("route set staff.test staff {old}"),
        "route set office.test office --allow-from 127.0.0.0/8",
        "config batch db.user=first-user db.url=first-url db.pool=8",
        "node register shop 127.0.0.2:9 --meta version=v1",
        "node register shop 127.0.0.3:9 --meta version=v2",
        "split set shop v1=50% v2=50%",
    ] {
        cluster.json(line).await;
    }
    let file = back_up(&cluster, "older.backup").await;

    for line in [
        &format!("route set shop.test/admin admin {new}"),
        &format!("route set wiki.test {new}"),
        &format!("route set staff.test {new}"),
        "route set office.test --allow-from 127.0.0.1",
        "route set blog.test blog",
        "config batch db.user=second-user db.password=second-password --delete db.url",
        "split set shop v1=100%",
    ] {
        cluster.json(line).await;
    }
    post(&cluster, TOKEN, "/api/upstream/namespace/update", json!({"name": "wiki", "new_name": "docs"}))
        .await;
    let mut expected = routes(&cluster).await;
    expected.as_object_mut().unwrap().remove("blog.test");
    expected["shop.test/admin"]["namespace"] = json!("shop");
    expected["wiki.test"]["namespace"] = json!("wiki");

    let (code, while_running) = run(&cluster, 1, "restore", &[&file, "--dry-run"]);
    assert_eq!(code, 0, "{while_running}");
    cluster.kill(1);
    let manifest = || fs::read(cluster.data_dir(1).join("store.json")).unwrap();
    let before = manifest();
    // As in a container, only the data directory is writable.
    let entries = || fs::read_dir(cluster.data_dir(1)).unwrap().count();
    let entries_before = entries();
    let mut command = cluster.member_command(1, "restore");
    command.args([&file, "--dry-run"]).env("TMPDIR", cluster.directory().join("missing"));
    let dry_run = command.output().unwrap();
    assert!(dry_run.status.success() && manifest() == before && entries() == entries_before, "{dry_run:?}");
    let dry_run = text(&dry_run.stdout);

    let (code, question) = run(&cluster, 1, "restore", &[&file]);
    assert!(code == 64 && question.contains("use --yes"), "{question}");
    let (code, output) = run(&cluster, 1, "restore", &[&file, "--yes"]);
    assert_eq!(code, 0, "{output}");

    cluster.start_member(1);
    cluster.wait_until_ready(1).await;
    assert_eq!(routes(&cluster).await, expected);
    assert_eq!(cluster.json("config get db.user").await["value"], "first-user");

    let mut listed = plan(&output);
    listed.retain(|line| line.starts_with("closed") || line.starts_with("reverted"));
    assert_eq!(
        listed,
        [
            "closed      route office.test keeps its newer allow list",
            "closed      route shop.test/admin keeps its newer password",
            "closed      route staff.test keeps its newer password",
            "closed      route wiki.test keeps its newer password",
            "reverted    key db.password is deleted",
            "reverted    key db.url returns",
            "reverted    key db.user changes",
            "reverted    route blog.test is deleted",
            "reverted    route shop.test/admin changes",
            "reverted    route wiki.test changes",
            "reverted    namespace docs is named wiki again",
            "reverted    split of shop, from v1=100% to v1=50% v2=50%",
        ]
    );
    for shown in [&while_running, &dry_run, &question, &output] {
        assert_eq!(plan(shown), plan(&output));
        assert!(["first-", "second-", "apr1"].iter().all(|secret| !shown.contains(secret)), "{shown}");
    }
}

#[tokio::test]
async fn a_service_that_has_moved_and_was_renamed_returns_with_its_restriction() {
    let mut cluster = Cluster::start(1).await;
    cluster.json("route set shop.test shop").await;
    cluster.json("route set shop.test/stats stats --strip-prefix").await;
    let file = back_up(&cluster, "older.backup").await;

    cluster.json("route delete shop.test/stats --yes").await;
    cluster.json("ns update stats --rename reports").await;
    cluster.json("route set reports.test reports --allow-from 127.0.0.1").await;
    let newer = routes(&cluster).await;

    cluster.kill(1);
    let output = restore(&mut cluster, &[&file]).await;
    assert!(output.contains("route shop.test/stats keeps its newer allow list"), "{output}");
    let restored = routes(&cluster).await;
    assert_eq!(restored["shop.test/stats"]["allow_from"], newer["reports.test"]["allow_from"]);
    assert_eq!(restored["shop.test"], newer["shop.test"]);
}

#[tokio::test]
async fn a_restore_keeps_later_marks_of_secrets_and_the_digests_of_exports() {
    let mut cluster = Cluster::start(1).await;
    cluster.json("config batch shop.key=a shop.limit=5").await;
    let export = cluster.directory().join("shop.toml");
    fs::write(&export, cluster.ctl("config export").await.1).unwrap();
    cluster.json("config set shop.limit 6").await;
    let backup = back_up(&cluster, "backup").await;
    cluster.json("config set shop.key b --secret").await;

    cluster.stop(1).await;
    restore(&mut cluster, &[&backup]).await;
    let entry = cluster.json("config get shop.key").await;
    assert_eq!((&entry["value"], &entry["secret"]), (&json!("a"), &json!(true)));
    assert_eq!(cluster.ctl(&format!("config import {} --overwrite", export.display())).await.0, 73);
}
