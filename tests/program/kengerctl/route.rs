//! Tests `kengerctl route` against members. The tests of the gateway send requests through the routes.

use serde_json::{Value, json};

use super::Finished;
use super::resources::with_input;
use crate::support::{Cluster, eventually, free_address};

async fn spec(cluster: &Cluster) -> Value {
    cluster.json("route list").await[0]["spec"].take()
}

async fn apply(cluster: &Cluster, flags: &str, text: &str) -> Finished {
    with_input(cluster.command(&format!("route apply - {flags}")), text).await
}

async fn assert_fails(cluster: &Cluster, line: &str, exit_code: i32, cause: &str) {
    let (code, _, error) = cluster.ctl(line).await;
    assert!(code == exit_code && error.contains(cause), "{line}: {code}: {error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_changes_only_the_named_options() {
    let cluster = Cluster::start(1).await;
    let (_, _, remarks) = cluster.ctl("route set Shop.test/api/ api --wait").await;
    assert!(remarks.contains("is created") && remarks.contains("no gateway serves"), "{remarks}");

    let set = async |flags| cluster.json(&format!("route set shop.test/api {flags}")).await;
    tokio::join!(
        set("--strip-prefix --allow-http --buffer=off --compress"),
        set("--body-max 10M --rate 50/s --burst 5 --response-timeout off"),
        set("--hsts --request-header X-Team:shop --remove-response-header Server,X-Powered-By"),
    );
    let expected = json!({
        "namespace": "api", "strip_prefix": true, "allow_http": true, "buffer": false, "compress": true,
        "body_max": "10MiB", "rate": "50/s", "burst": 5, "timeout": "off",
        "request_headers": {"set": {"x-team": "shop"}},
        "response_headers": {"set": {"strict-transport-security": "max-age=31536000"}, "remove": ["server", "x-powered-by"]},
    });
    assert_eq!(spec(&cluster).await, expected);

    for (line, exit_code, cause) in [
        ("set new.test", 64, "needs a namespace or a redirect"),
        ("set shop.test/api --buffer off", 64, "--buffer=off"),
        ("set shop.test/api --hsts 30d", 64, "--hsts=30d"),
        ("set _ api", 64, "write '*'"),
        ("set shop.test:443 api", 64, "has a port"),
        ("set shop.test http://127.0.0.1:3000", 64, "node register"),
        ("set shop.test/api --rate 50", 64, "such as 50/s"),
        ("set shop.test/api --request-header Connection:upgrade", 64, "manages framing"),
        ("set shop.test --redirect https://shop.test", 65, "loop"),
        ("set shop.test/api web --if-revision 1", 73, "revision"),
        ("delete shop.test/api --exact", 66, "no route \"shop.test=/api\""),
    ] {
        assert_fails(&cluster, &format!("route {line}"), exit_code, cause).await;
    }
    assert_eq!(spec(&cluster).await, expected);

    set("--strip-prefix=off --buffer --rate off --body-max off --response-timeout default").await;
    set("--hsts=off --reset-header x-team,server,x-powered-by").await;
    assert_eq!(spec(&cluster).await, json!({"namespace": "api", "allow_http": true, "compress": true}));
    set("--replace --redirect https://bücher.test --status 302").await;
    assert_eq!(spec(&cluster).await, json!({"redirect": "https://xn--bcher-kva.test", "status": 302}));
    set("web").await;
    assert_eq!(spec(&cluster).await, json!({"namespace": "web"}));

    let deleted = cluster.json("route delete shop.test/api").await;
    assert_eq!(cluster.json("route list").await, json!([]));
    cluster.json(&format!("undo {} --wait", deleted["revision"])).await;
    assert_eq!(spec(&cluster).await, json!({"namespace": "web"}));
}

#[tokio::test]
async fn patterns_and_variables_are_accepted_with_a_warning() {
    let cluster = Cluster::start(1).await;
    let (code, _, remarks) =
        cluster.ctl("route set shop.test/users/:id web --request-header X-Client:{remote_host}").await;
    assert!(code == 0 && remarks.contains("prefix /users,") && remarks.contains("X-Real-IP"), "{remarks}");
    assert_fails(&cluster, "route explain shop.test/users/7", 66, "is matched literally").await;

    let file = "[route.'shop.test/api$']\nnamespace = 'web'";
    for (flags, warns) in [("--dry-run", true), ("", true), ("", false)] {
        let ran = apply(&cluster, flags, file).await;
        assert_eq!((ran.code, ran.err.contains("HOST=/api")), (0, warns), "{}", ran.err);
    }
}

#[tokio::test]
async fn a_gateway_with_a_limited_token_delays_only_the_routes_to_its_namespaces() {
    let cluster = Cluster::start(1).await;
    let token = cluster.json("token create shop --role gateway --ns shop").await["token"].take();
    let report = json!({
        "gateway": "stuck", "process": "f".repeat(32), "seq": 1, "revision": 0, "version": "0.5.0", "uptime_ms": 1,
        "namespaces": {}, "cluster_id": cluster.json("cluster status").await["cluster_id"]
    });
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let request = client.post(format!("http://{}/api/upstream/gateway/report", cluster.api_address(1)));
    assert_eq!(
        request.bearer_auth(token.as_str().unwrap()).json(&report).send().await.unwrap().status(),
        200
    );

    eventually("its own route waits for it", async || {
        let (code, _, error) = cluster.ctl("route set shop.test shop --wait --timeout 1s").await;
        code == 75 && error.contains("stuck")
    })
    .await;

    cluster.json("route set pay.test pay --wait").await;
    let deleted = cluster.json("route delete pay.test --wait").await;
    cluster.json(&format!("undo {} --wait", deleted["revision"])).await;
    let ran = apply(
        &cluster,
        "--wait",
        "[route.'shop.test']\nnamespace = 'shop'\n[route.'pay.test']\nnamespace = 'bank'",
    )
    .await;
    assert_eq!(ran.code, 0, "{}", ran.err);
}

const FILE: &str = r#"
[route."shop.test"]
namespace = "web"

[route."https://Shop.test/api/"]
namespace = "api"
strip_prefix = true

[route."*.shop.test"]
redirect = "https://shop.test"

[route."internal@shop.test=/metrics"]
namespace = "api"
"#;

#[tokio::test]
async fn list_and_explain_show_what_gateways_do() {
    let cluster = Cluster::start(1).await;
    assert_eq!(apply(&cluster, "", FILE).await.code, 0);
    cluster.json(&format!("node register api {} --ttl 600", free_address())).await;

    let (_, table, _) = cluster.ctl("route list --ns api --group default").await;
    let words: Vec<_> = table.split_whitespace().collect();
    assert_eq!(words, ["ROUTE", "TARGET", "OPTIONS", "shop.test/api", "api", "strip-prefix"]);

    let (_, text, _) = cluster.ctl("route explain https://SHOP.test:8443/api/cart?id=7").await;
    let start = "\
route        shop.test/api
because      the host matches exactly, and /api is the longest matching prefix
overrides    shop.test
namespace    api, 1 node online
forwards     /cart?id=7
options      strip-prefix
certificate  none";
    assert!(text.starts_with(start), "{text}");
    assert_eq!(cluster.json("route explain shop.test/api?b").await["location"], "/api/?b");
    assert_eq!(cluster.json("route explain www.shop.test/a?b").await["location"], "https://shop.test/a?b");
    assert_eq!(cluster.json("route explain shop.test/metrics --group internal").await["namespace"], "api");

    for (url, exit_code, cause) in [
        ("other.test", 66, "404: no route"),
        ("shop.test/metrics/ --group internal", 66, "internal@shop.test=/metrics"),
        ("shop.test/api/%2e%2e/x", 66, "400: the path is ambiguous"),
        ("*.shop.test", 64, "not a URL"),
    ] {
        assert_fails(&cluster, &format!("route explain {url}"), exit_code, cause).await;
    }
}

#[tokio::test]
async fn apply_is_atomic_and_prunes_only_routes() {
    let cluster = Cluster::start(1).await;
    apply(&cluster, "", FILE).await;
    cluster.json("policy set api --protocol h2c").await;
    let (_, exported, _) = cluster.ctl("export --kind route").await;

    for text in [FILE, &exported] {
        assert_eq!(apply(&cluster, "--prune", text).await.out, "no changes\n");
    }
    for (entry, exit_code, cause) in [
        ("[route.'new.test']\nnamespace = 'web'\nrate = 5", 65, "route \"new.test\": rate"),
        ("[route.'new.test']", 65, "needs a namespace"),
        ("[route.'shop.test/']\nnamespace = 'web'", 64, "occurs twice"),
        ("[policy.web]", 64, "is not a route"),
    ] {
        let ran = apply(&cluster, "", &(FILE.replace("true", "false") + entry)).await;
        assert!(ran.code == exit_code && ran.err.contains(cause), "{entry}: {}: {}", ran.code, ran.err);
    }
    assert_eq!(cluster.ctl("export --kind route").await.1, exported);

    assert_eq!(apply(&cluster, "--prune", "[route.localhost]\nnamespace = 'web'").await.code, 0);
    let remaining = cluster.json("export").await;
    assert_eq!(
        remaining.as_array().unwrap().iter().map(|it| &it["name"]).collect::<Vec<_>>(),
        ["api", "localhost"]
    );
}

#[tokio::test]
async fn a_file_may_exceed_the_usual_body_limit_but_not_ten_thousand_routes() {
    let cluster = Cluster::start(1).await;
    let file = |routes, options: &str| -> String {
        (0..routes).map(|number| format!("[route.'{number}.test']\nnamespace = 'web'\n{options}\n")).collect()
    };

    let ran = apply(&cluster, "--dry-run --timeout 50s", &file(10_001, "")).await;
    assert!(ran.code == 73 && ran.err.contains("the route quota is 10000"), "{}: {}", ran.code, ran.err);

    let header = format!("response_headers.set.link = '{}'", "a".repeat(8_000));
    let ran = apply(&cluster, "--dry-run --timeout 50s", &file(150, &header)).await;
    assert!(ran.out.ends_with("150 resources would change (dry run)\n"), "{}", ran.err);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restrictions_survive_an_export_that_has_no_password() {
    let cluster = Cluster::start(1).await;
    cluster.json("route set shop.test/media files").await;
    let set = async |flags: &str, input: &str| {
        with_input(cluster.command(&format!("route set shop.test web {flags}")), input).await
    };

    let flags = "--password-file - --allow-from 192.0.2.7/24,::1 --allow-from 127.0.0.1 --maintenance --yes";
    let done = set(flags, "\u{feff}# staff\rann: sesame\r\n\r\n").await;
    assert!(done.err.contains("shop.test/media stays open"), "{}", done.err);
    for (key, is_below) in [("shop.test/static", true), ("www.test/static", false)] {
        let (_, _, remarks) = cluster.ctl(&format!("route set {key} files --yes")).await;
        assert_eq!(remarks.contains("stays open"), is_below, "{remarks}");
    }
    set("--error-page - --maintenance-allow-from ::1", "<p>\"Sorry\"\n").await;
    let stored = spec(&cluster).await;
    assert_eq!(stored["allow_from"], json!(["192.0.2.0/24", "::1/128", "127.0.0.1/32"]));
    assert_eq!(stored["maintenance_allow_from"], json!(["::1/128"]));
    assert_eq!(stored["error_page"], "<p>\"Sorry\"\n");

    for (input, cause) in [
        ("", "1 to 32 users"),
        ("sesame", "line 1: expected"),
        ("ann:", "1 to 256"),
        ("ann:$apr1$sesame", "htpasswd"),
    ] {
        let failed = set("--password-file -", input).await;
        assert!(failed.err.contains(cause) && !failed.err.contains("sesame"), "{}", failed.err);
    }
    assert_fails(&cluster, "route set shop.test --allow-from off --allow-from ::1", 64, "combined").await;

    let (_, exported, _) = cluster.ctl("export --kind route --show-secrets").await;
    assert!(exported.contains("pbkdf2_sha256$600000$") && !exported.contains("sesame"), "{exported}");
    cluster.json("route set shop.test --maintenance-allow-from off").await;
    cluster
        .json("route set shop.test --password-file off --allow-from off --maintenance=off --error-page off")
        .await;
    assert_eq!(spec(&cluster).await, json!({"namespace": "web"}));
    apply(&cluster, "--yes --force-conflicts", &exported).await;
    assert_eq!(spec(&cluster).await, stored);
}

#[tokio::test]
async fn the_hashes_of_an_htpasswd_file_are_stored_or_named_as_unsupported() {
    let cluster = Cluster::start(1).await;
    let set = async |input: &str| {
        with_input(cluster.command("route set shop.test web --password-file -"), input).await
    };
    let bcrypt = "$2y$05$pEHVyG3sJ61vJznQ8haIJeJU.JiXkDyuY8u4.JKsw0nCX9j0u4NjW";
    let apr1 = "$apr1$1RoL/es2$4KSfpgGSIJ2SmtDN1hl710";

    let ran = set(&format!("ann:{bcrypt}\r\nbob:{apr1}:Bob of sales\r\ncarla:*\r\ndan:!{apr1}")).await;
    assert!(ran.err.contains("\"carla\" is locked"), "{}", ran.err);
    assert_eq!(spec(&cluster).await["passwords"], json!({"ann": bcrypt, "bob": apr1}));

    for (hash, exit_code, cause) in [
        (&bcrypt[..59], 64, "complete hash"),
        (&bcrypt.replace("$05$", "$15$"), 64, "cost of 4 to 14"),
        ("$6$salt$key", 64, "only bcrypt and apr1"),
        ("Vx1LP7Wg3mCCY", 64, "looks like a hash"),
        ("*", 64, "all users are locked"),
        ("{PLAIN}*", 64, "marks a locked account"),
        (&format!("*\nann:{apr1}"), 64, "listed twice"),
        (&format!("gone\nbob:{apr1}"), 0, "becomes the password"),
    ] {
        let ran = set(&format!("ann:{hash}")).await;
        assert!(ran.code == exit_code && ran.err.contains(cause), "{hash}: {}", ran.err);
    }
}

#[tokio::test]
async fn a_more_specific_host_that_escapes_a_maintenance_is_named() {
    let cluster = Cluster::start(1).await;
    for (arguments, open) in [
        ("old.staging.test web", None),
        ("*.staging.test web --maintenance", Some("old.staging.test")),
        ("a.staging.test web", Some("a.staging.test")),
        ("*.b.staging.test/api web", Some("*.b.staging.test/api")),
        ("c.staging.test web --maintenance", None),
        ("c.staging.test --maintenance=off", Some("c.staging.test")),
        ("staging.test web", None),
        ("d.staging.test web --group office", None),
        ("*.shop.test/admin shop --maintenance", None),
        ("*.shop.test shop", None),
        ("a.shop.test shop", Some("a.shop.test/admin")),
        ("b.shop.test/admin shop --maintenance", None),
        ("b.shop.test shop", None),
    ] {
        let (_, _, remarks) = cluster.ctl(&format!("route set {arguments}")).await;
        let named = remarks.split_once(" stays open").and_then(|(start, _)| start.split_whitespace().last());
        assert_eq!(named, open, "{arguments}");
    }

    let (_, _, remarks) = cluster.ctl("route set f.staging.test office --allow-from ::1").await;
    assert!(remarks.contains("f.staging.test stays open during the maintenance;"), "{remarks}");

    let ran = apply(&cluster, "--dry-run", "[route.'e.staging.test']\nnamespace = 'web'").await;
    assert!(ran.err.contains("e.staging.test stays open"), "{}", ran.err);
    assert_eq!(cluster.json("route explain b.shop.test/Admin").await["guards"], json!(["b.shop.test/admin"]));
}

#[tokio::test]
async fn what_a_guard_does_to_other_routes_is_named() {
    let cluster = Cluster::start(1).await;
    for (arguments, covered, removes_prefix) in [
        ("shop.test/login web --rate 5/m", None, false),
        ("shop.test web", Some("/login.json, /LOGIN"), true),
        ("shop.test --compress", None, false),
        ("shop.test/app app --maintenance", None, false),
        ("shop.test/admin web --maintenance", Some("/admin.json, /admin.css, /ADMIN"), true),
        ("shop.test/login --keep-proxy-header X-Forwarded-Prefix", Some("/login.json, /LOGIN"), false),
        ("shop.test/v1 web --strip-prefix", Some("/v1/admin"), false),
        ("shop.test/login --keep-proxy-header off", Some("/login.json, /LOGIN, /v1/login"), true),
    ] {
        let (code, _, remarks) = cluster.ctl(&format!("route set {arguments}")).await;
        let named = remarks.split_once("paths such as ").and_then(|(_, rest)| rest.split(", which").next());
        assert_eq!((code, named), (0, covered), "{arguments}: {remarks}");
        assert_eq!(remarks.contains("--keep-proxy-header"), removes_prefix, "{arguments}: {remarks}");
    }

    let ran = apply(&cluster, "--dry-run", "[route.'shop.test/join']\nnamespace = 'web'\nrate = '1/s'").await;
    assert!(ran.err.contains("/join.json") && ran.err.contains("X-Forwarded-Prefix"), "{}", ran.err);
    assert_eq!(cluster.json("route explain shop.test/login.css").await["guards"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_terminal_is_asked_before_a_serving_route_moves_to_an_unknown_namespace() {
    let cluster = Cluster::start(1).await;
    cluster.json("node register shop 127.0.0.1:1 --ttl 600").await;
    cluster.json("ns add empty").await;
    cluster.json("route set shop.test shop").await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let exported = cluster.ctl("export").await.1;
    std::fs::write(&file, exported.replace("\"shop\"", "\"sohp\"")).unwrap();
    let apply = format!("apply {} --force-conflicts", file.path().display());

    for (from, line, answer, is_asked, expected) in [
        ("shop", "route set shop.test shpo", "\n", true, json!("shop")),
        ("--redirect https://a.test", "route set shop.test shpo", "n\n", true, Value::Null),
        ("shop", "route set shop.test shpo", "y\n", true, json!("shpo")),
        ("shop", "route set shop.test next --yes", "n\n", false, json!("next")),
        ("shop", "route set shop.test empty", "n\n", false, json!("empty")),
        ("empty", "route set shop.test first", "n\n", false, json!("first")),
        ("shop", "route set shop.test --compress", "n\n", false, json!("shop")),
        ("shop", &apply, "n\n", true, json!("shop")),
        ("shop", &format!("{apply} --dry-run"), "n\n", false, json!("shop")),
        ("shop", &format!("{apply} --yes"), "n\n", false, json!("sohp")),
        ("shop", "route set wiki.test wiki", "n\n", false, json!("shop")),
    ] {
        cluster.json(&format!("route set shop.test {from}")).await;
        let (code, shown) = super::on_a_terminal(cluster.command(line), answer.as_bytes()).await;
        assert_eq!(shown.contains("[y/N]"), is_asked, "{line}: {shown}");
        assert_eq!(code, i32::from(is_asked && answer != "y\n"), "{line}: {shown}");
        assert_eq!(spec(&cluster).await["namespace"], expected, "{line}");
    }

    let (code, _, remarks) = cluster.ctl("route set shop.test scripted").await;
    assert!(code == 0 && remarks.contains("is created"), "{remarks}");
}
