//! Plants each kind of secret, and searches the output of commands, the dashboard, a gateway, the logs and a webhook for it.

use std::fs;

use kenger_harness::{Process, free_ip, http_client};
use kenger_types::api::path;
use serde_json::json;

use super::receiver::Receiver;
use super::{cluster, restart};
use crate::support::{Cluster, EXIT_USAGE, TOKEN, eventually, kenger};

const SECRET: &str = "geheim";

/// Each line must succeed. They also change, undo and delete what they plant.
const CHANGES: &[&str] = &[
    "config set shop.late geheim1",
    "config set shop.late --secret",
    "config set shop.gone geheim2 --secret",
    "config delete shop.gone",
    "config batch shop.key=geheim3 --secret",
    "config set shop.key geheim4",
    "undo LAST",
    "config import DIRECTORY/env --prefix shop. --dry-run",
    "config import DIRECTORY/env --prefix shop. --overwrite",
    "route set a.test web --password-file DIRECTORY/users --request-header X-Key:geheim5",
    "route set a.test --request-header X-Key:geheim6",
    "undo LAST",
    "apply DIRECTORY/routes --yes --force-conflicts --dry-run",
    "apply DIRECTORY/routes --yes --force-conflicts",
    "route delete b.test --yes",
    "split set web v1=100% --rule cookie:tester=geheim7=v1",
    "split set web v1=100% --rule cookie:tester=geheim8=v1",
    "undo LAST --yes",
    "ns update web --description text",
];

const READS: &[&str] = &[
    "config list --hide-secrets",
    "config export --hide-secrets",
    "export --hide-secrets",
    "route list --hide-secrets",
    "route explain http://a.test/",
    "split show",
    "ns list",
    "node list",
    "policy list",
    "rollout status web",
    "rollout list",
    "gateway list",
    "cluster status",
    "history",
    "history --key shop.gone",
    "watch --since FIRST --count 6",
    "config watch shop.key --since FIRST --count 3 --hide-secrets",
];

/// Each line must fail.
const MISTAKES: &[&str] = &[
    "export",
    "config export",
    "config set shop.key --secret --type int",
    "config batch shop.number=geheim",
    "config import DIRECTORY/env",
    "config import DIRECTORY/routes",
    "apply DIRECTORY/env",
    "apply DIRECTORY/mistyped",
];

const ACTIONS: &[&str] = &[
    "do=config&name=shop.key",
    "do=config&name=shop.key&description=new",
    "do=config&name=shop.key&secret=no",
    "do=delete-config&name=shop.key",
    "do=route&name=a.test",
    "do=route&name=a.test&target=orders",
    "do=delete-route&name=a.test",
    "do=split&ns=web&opened-at=1&opened-with=other",
    "do=clear&ns=web&opened-at=1&opened-with=other",
];

async fn ctl(cluster: &Cluster, line: &str, format: &str) -> i32 {
    let history = cluster.json("history").await;
    let revisions =
        Vec::from_iter(history.as_array().unwrap().iter().filter_map(|entry| entry["revision"].as_u64()));
    let line = (line.replace("DIRECTORY", cluster.directory().to_str().unwrap()))
        .replace("LAST", &revisions[0].to_string())
        .replace("FIRST", &revisions[revisions.len() - 1].to_string());

    let (code, out, err) = cluster.ctl(&format!("{line} -o {format}")).await;
    assert!(!out.contains(SECRET) && !err.contains(SECRET), "{line} -o {format}:\n{out}{err}");
    code
}

async fn get(url: &str) -> String {
    let response = http_client().build().unwrap().get(url).bearer_auth(TOKEN).send().await.unwrap();
    assert_eq!(response.status(), 200, "{url}");
    response.text().await.unwrap()
}

fn write_files(cluster: &Cluster) {
    let routes = "[route.'b.test']\nnamespace = 'web'\nrequest_headers.set.X-Key = 'geheim9'\n\
                  [route.'a.test']\nnamespace = 'web'\nrequest_headers.set.X-Key = 'geheim0'\npasswords.ann = ['hidden']";
    let users = "ann:$apr1$geheim00$ICk78Oymn9HGbpOvTiPuG1";
    let mistyped = "[route.'c.test']\nnamespace = 'web'\nrequest_headers = ['X-Key: geheim']";
    for (name, content) in
        [("env", "PASSWORD=geheim"), ("mistyped", mistyped), ("users", users), ("routes", routes)]
    {
        fs::write(cluster.directory().join(name), content).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_command_page_log_or_webhook_has_a_planted_secret() {
    let mut cluster = cluster(1).await;
    let mut receiver = Receiver::start(None).await;
    let url = format!("http://{}/", receiver.address);
    restart(&mut cluster, &[("KENGER_WEBHOOK_URL", &url), ("KENGER_LOG_LEVEL", "debug")]).await;
    write_files(&cluster);

    let ip = free_ip();
    let member = cluster.api_address(1);
    let line =
        format!("gateway --name edge --registry {member} --http {ip}:8080 --admin {ip}:8081 --cache-file");
    let mut command = kenger();
    command.args(line.split(' ')).arg(cluster.directory().join("cache"));
    command.envs([("KENGER_TOKEN", TOKEN), ("KENGER_LOG_LEVEL", "debug")]);
    let _gateway = Process::start("gateway", &mut command, &cluster.directory().join("gateway.log"), None);
    cluster.json("config set shop.number 1 --type int --secret").await;

    for format in ["wide", "json"] {
        // Its value is public until it is marked.
        cluster.json("config set shop.late first --secret=false").await;
        cluster.json(CHANGES[0]).await;
        for line in &CHANGES[1..] {
            assert_eq!(ctl(&cluster, line, format).await, 0, "{line}");
        }
    }
    for (line, event) in [("rollout start web --to v2 --manual", "started"), ("rollout abort web", "aborted")]
    {
        assert_eq!(ctl(&cluster, line, "json").await, 0, "{line}");
        let mut body = json!(null);
        while body["event"] != event {
            body = receiver.next().await.respond(200, "");
            assert!(!body.to_string().contains(SECRET), "{body}");
        }
    }

    eventually("the gateway reports", async || cluster.json("gateway list").await[0].is_object()).await;
    for format in ["wide", "json"] {
        for line in READS {
            assert_eq!(ctl(&cluster, line, format).await, 0, "{line}");
        }
    }
    for line in MISTAKES {
        assert_ne!(ctl(&cluster, line, "table").await, 0, "{line}");
    }
    for (format, expected) in [("table", 0), ("json", EXIT_USAGE)] {
        assert_eq!(ctl(&cluster, "config watch shop.key --since FIRST --count 3", format).await, expected);
    }

    let history = cluster.json("history").await;
    let undoable = history.as_array().unwrap().iter().filter(|entry| entry["undoable"] == true);
    let actions = undoable.map(|entry| format!("do=undo&revision={}", entry["revision"]));
    let actions =
        actions.chain(ACTIONS.iter().map(ToString::to_string)).map(|query| format!("/ui/action?{query}"));
    let pages = ["", "services", "rollouts", "routes", "cluster", "history", "config", "ns/web"]
        .map(|it| format!("/ui/{it}"));
    let of_member = actions.chain(pages).chain([path::AUDIT_LIST, "/metrics"].map(str::to_owned));
    let of_gateway = ["/routes", "/health", "/metrics"].map(|path| format!("http://{ip}:8081{path}"));
    for url in of_member.map(|path| format!("http://{member}{path}")).chain(of_gateway) {
        let text = get(&url).await;
        assert!(!text.contains(SECRET), "{url}: {text}");
    }
    for log in ["member-1.log", "gateway.log"] {
        let text = fs::read_to_string(cluster.directory().join(log)).unwrap();
        assert!(text.contains("DEBUG") && !text.contains(SECRET), "{text}");
    }

    for line in [
        "config list",
        "history --key shop.gone",
        "history web",
        "split show",
        "ns list -o json",
        "route explain http://a.test/ -o json",
    ] {
        assert!(cluster.ctl(&format!("{line} --show-secrets")).await.1.contains(SECRET), "{line}");
    }
}
