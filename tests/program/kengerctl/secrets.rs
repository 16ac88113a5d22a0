//! The mark of a secret, and the files that hide one. `webhook::secrets` searches all output for them.

use serde_json::{Value, json};

use super::later_changes::{export, run, succeed};
use crate::support::{Cluster, EXIT_USAGE, TOKEN};

async fn secrets(cluster: &Cluster) -> Vec<Value> {
    let entries = cluster.json("config list").await;
    entries.as_array().unwrap().iter().filter(|it| it["secret"] == true).map(|it| it["key"].clone()).collect()
}

#[tokio::test]
async fn the_mark_stays_until_a_write_removes_it() {
    let cluster = Cluster::start(1).await;
    cluster.json("config set a.key 1 --secret").await;
    cluster.json("config set a.key 2").await;
    cluster.json("config batch a.key=3").await;
    succeed(&cluster, "config import FILE --overwrite", "['a.key']\ntype = 'str'\nvalue = '4'").await;
    cluster.json("config delete a.key").await;
    cluster.json(&format!("undo {}", cluster.json("history").await[0]["revision"])).await;
    for word in
        ["--secret true", "--secret off", "--no-secret", "--public", "--secrets=no", "-s", "-", "--no_secret"]
    {
        assert_eq!(cluster.ctl(&format!("config set a.key {word}")).await.0, EXIT_USAGE);
    }
    assert_eq!(secrets(&cluster).await, ["a.key"]);
    assert_eq!(export(&cluster, "config get a.key").await, "4\n");

    assert_eq!(cluster.json("config set a.key --secret=false").await["value"], "4");
    for value in ["-5", "x", "-Xmx1g", "--verbose", "x", "--verbose --type str"] {
        cluster.json(&format!("config set a.key {value}")).await;
    }
    cluster.json("config batch b=1 c=2 --secret").await;
    assert_eq!(secrets(&cluster).await, ["b", "c"]);
    assert_eq!(cluster.ctl("config set missing --secret").await.0, 66);
}

#[tokio::test]
async fn new_entries_of_a_dotenv_file_are_secret_unless_named() {
    let cluster = Cluster::start(1).await;
    cluster.json("config set a.OLD 1").await;
    let file = "OLD=1\nDEBUG=1\nKEY=1";

    assert_eq!(run(&cluster, "config import FILE --prefix a. --public DEBUGG", file).await.0, EXIT_USAGE);
    succeed(&cluster, "config import FILE --prefix a. --public DEBUG", file).await;
    succeed(&cluster, "config import FILE --prefix b. --public *", file).await;
    assert_eq!(secrets(&cluster).await, ["a.KEY"]);
}

#[tokio::test]
async fn a_file_with_secrets_needs_a_choice_and_a_hidden_one_needs_stored_values() {
    let cluster = Cluster::start(1).await;
    cluster.json("config set shop.key geheim --secret").await;
    cluster.json("config set shop.name shop").await;
    cluster.json("route set a.test web --request-header X-Key:geheim").await;
    let other = Cluster::start(1).await;

    for (line, apply, name) in [
        ("export", "apply FILE", "x-key"),
        ("route list -o json", "apply FILE", "x-key"),
        ("config export", "config import FILE", "shop.key"),
        ("config list -o json", "config import FILE", "shop.key"),
    ] {
        let (code, out, err) = cluster.ctl(line).await;
        assert!(code == EXIT_USAGE && out.is_empty() && err.contains(name), "{line}: {err}");
        assert!(export(&cluster, &format!("{line} --show-secrets")).await.contains("geheim"));

        let hidden = export(&cluster, &format!("{line} --hide-secrets")).await;
        succeed(&cluster, apply, &hidden).await;
        let (code, text) = run(&other, &format!("{apply} --force-conflicts"), &hidden).await;
        assert!(code == 73 && text.contains(name), "{line}: {text}");
    }
    assert_eq!([other.json("export").await, other.json("config list").await], [json!([]), json!([])]);

    let listed: Value =
        serde_json::from_str(&export(&cluster, "config list -o json --hide-secrets").await).unwrap();
    assert_eq!((listed[0].get("value"), &listed[0]["hidden"]), (None, &json!(true)));
}

#[tokio::test]
async fn prune_stays_below_its_prefix_and_asks_about_secrets() {
    let cluster = Cluster::start(1).await;
    cluster.json("config batch shop.a=1 shop.b=2 shopping.a=3").await;
    let file = "['shop.a']\ntype = 'str'\nvalue = '1'";
    let keys = async || {
        Vec::from_iter(
            cluster.json("config list").await.as_array().unwrap().iter().map(|it| it["key"].clone()),
        )
    };

    assert!(succeed(&cluster, "config import FILE --prune shop.", file).await.contains("- shop.b"));
    cluster.json("config set shop.key geheim --secret").await;
    for flags in ["shop", "shop.", "shop. --dry-run", "shopping."] {
        assert_eq!(
            run(&cluster, &format!("config import FILE --prune {flags}"), file).await.0,
            EXIT_USAGE,
            "{flags}"
        );
    }
    assert_eq!(keys().await, ["shop.a", "shop.key", "shopping.a"]);

    succeed(&cluster, "config import FILE --prune shop. --yes", file).await;
    succeed(&cluster, "config import FILE --replace-prefix shop.=staging.", file).await;
    assert_eq!(keys().await, ["shop.a", "shopping.a", "staging.a"]);
    for flags in ["--replace-prefix blog.=staging.", "--prefix staging."] {
        assert_eq!(
            run(&cluster, &format!("config import FILE {flags}"), file).await.0,
            EXIT_USAGE,
            "{flags}"
        );
    }
}

#[tokio::test]
async fn a_grant_needs_a_separator_or_a_star() {
    let cluster = Cluster::start(1).await;
    for (index, (prefix, is_valid)) in
        [("shop", false), ("shop.", true), ("shop/", true), ("shop*", true)].into_iter().enumerate()
    {
        for flag in ["read", "write"] {
            let (code, _, err) = cluster
                .ctl(&format!("token create {flag}{index} --role read --{flag}-config a.,{prefix}"))
                .await;
            assert_eq!(code, if is_valid { 0 } else { EXIT_USAGE }, "{prefix}: {err}");
        }

        let body =
            json!({"name": format!("api{index}"), "rights": {"role": "read", "read_config": [prefix]}});
        let url = format!("http://{}/api/token/create", cluster.api_address(1));
        let request = kenger_harness::http_client().build().unwrap().post(url).bearer_auth(TOKEN).json(&body);
        assert_eq!(request.send().await.unwrap().status(), if is_valid { 200 } else { 400 }, "{prefix}");
    }
}
