//! Tests `kengerctl policy`, and the defaults that it gives to rollouts.

use serde_json::{Value, json};

use crate::gateway::get;
use crate::support::{Cluster, encodings, free_address};

async fn spec(registry: &Cluster) -> Value {
    registry.json("policy show web").await[0]["spec"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_changes_only_the_named_fields() {
    let registry = Cluster::start(1).await;
    registry.json("ns add web").await;
    tokio::join!(
        registry
            .json("policy set web --health-host Shop.example --health-statuses 2xx,401 --health-interval 1"),
        registry.json(
            "policy set web --health-timeout 0.5s --health-rise 3 --health-fall 4 --health-panic-percent 0%"
        ),
        registry.json("policy set web --connect-timeout 2s --response-timeout 90 --tunnel-idle-timeout 2h"),
        registry.json("policy set web --hold-timeout 45"),
        registry.json(
            "policy set web --steps 0.5,100 --step-time 2m --bake-time 3m --warm-up 4 --check /a --check /b"
        ),
        registry.json("policy set --manual web --allow 4xx --no-retry --no-cookie --quiet-ok --hold-new=no"),
    );
    let mut expected = json!({
        "health": {"host": "shop.example", "statuses": "200-299,401", "interval": "1s", "timeout": "500ms", "rise": 3,
            "fall": 4, "panic_percent": 0},
        "timeouts": {"connect": "2s", "response": "1m30s", "tunnel_idle": "2h", "hold": "45s"},
        "rollout": {"steps": [0.5, 100], "step_seconds": 120, "bake_seconds": 180, "warm_up_seconds": 4,
            "checks": ["/a", "/b"], "allow": ["4xx"], "manual": true, "no_retry": true, "no_cookie": true,
            "quiet_ok": true, "hold_new": false},
    });
    assert_eq!(spec(&registry).await, expected);
    let (_, table, _) = registry.ctl("policy show").await;
    assert!(
        table.lines().any(|line| line.split_whitespace().eq(["web", "rollout.checks", "/a,/b"])),
        "{table}"
    );

    for (line, exit_code, text) in [
        ("set web", 64, "at least one field"),
        ("set web --health-host http://shop.example", 64, "not a Host header"),
        ("set web --check / --check default", 64, "cannot be combined"),
        ("set web --health-rise 9 --health-interval 1ms", 65, "health.interval must be from 100ms"),
        ("set web --health-rise 9 --if-revision 1", 73, "revision"),
        ("set wep --health-rise 9", 66, "no namespace"),
    ] {
        let (code, _, error) = registry.ctl(&format!("policy {line}")).await;
        assert!(code == exit_code && error.contains(text), "{line}: {code}: {error}");
        assert!(!error.contains("put["), "{error}");
    }

    registry.json("policy set web --check default --manual=default").await;
    expected["rollout"].as_object_mut().unwrap().retain(|field, _| field != "checks" && field != "manual");
    assert_eq!(spec(&registry).await, expected);

    registry.json("policy clear web").await;
    registry.json("policy set web --health-host default").await;
    assert_eq!(registry.json("policy show").await, json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollouts_take_defaults_from_the_policy_unless_a_flag_is_given() {
    let registry = Cluster::start(1).await;
    for ns in ["web", "orders"] {
        registry.json(&format!("node register {ns} {} --ttl 600 -m version=v1", free_address())).await;
    }
    registry.json("policy set web --steps 30,100 --step-time 5m --manual --allow 4xx --no-retry").await;

    let member = registry.api_address(1).parse().unwrap();
    let dialog = get(member, "/ui/action?ns=web&do=start&to=v2").await.unwrap();
    assert!(dialog.contains("30%") && dialog.contains("--allow=4xx --no-retry"), "{dialog}");

    let (code, _, error) = registry.ctl("rollout start orders=v2,web=v2").await;
    assert!(code == 73 && error.contains("different defaults for --allow, --no-retry"), "{error}");
    let (code, _, error) = registry.ctl("rollout start web=v2 --manual=false").await;
    assert!(code == 73 && error.contains("no gateway reports"), "{error}");

    let rollout = registry.json("rollout start web=v2").await;
    assert_eq!(rollout["settings"]["step_seconds"], 300);
    assert_eq!(rollout["options"]["allow"], json!(["4xx"]));

    registry.json("policy set web --check /").await;
    let flags = "--replace --step-time 1m --allow none --check none --no-retry=false";
    let release = registry.json(&format!("rollout start orders=v3,web=v3 {flags}")).await;
    assert_eq!(release["steps"], json!([30, 100]));
    assert_eq!(release["settings"]["step_seconds"], 60);
    assert_eq!(release["options"], json!({"checks": [], "allow": [], "no_retry": false, "no_cookie": false}));
}

#[tokio::test]
async fn set_stores_protocol_and_balancing_and_no_key_of_the_ca_file() {
    let registry = Cluster::start(1).await;
    registry.json("ns add web").await;
    let ca = rcgen::generate_simple_self_signed(["ca.test".to_owned()]).unwrap();
    let file = registry.directory().join("ca.pem");
    let flags =
        format!("--protocol H2 --server-name api.test --node-ca-file {} --health-grpc", file.display());

    for content in encodings(&(ca.signing_key.serialize_pem() + &ca.cert.pem())) {
        std::fs::write(&file, content).unwrap();
        registry.json(&format!("policy set web {flags} --balance least-requests --affinity cookie")).await;
        let expected = json!({
            "upstream": {"protocol": "h2", "server_name": "api.test", "ca": ca.cert.pem()},
            "balance": {"method": "least_requests", "affinity": "cookie"},
            "health": {"grpc": ""},
        });
        assert_eq!(spec(&registry).await, expected);
    }
    assert!(registry.ctl("policy show").await.1.contains(" 1 certificate\n"));

    std::fs::write(&file, ca.cert.der()).unwrap();
    for (flags, exit_code, text) in [
        (flags.as_str(), 64, "openssl x509 -inform DER"),
        ("--protocol grpc", 64, "h2c"),
        ("--protocol http", 65, "upstream"),
    ] {
        let (code, _, error) = registry.ctl(&format!("policy set web {flags}")).await;
        assert!(code == exit_code && error.contains(text), "{flags}: {code}: {error}");
    }

    let defaults = "--server-name default --node-ca-file default --balance default --affinity default";
    registry.json(&format!("policy set web --protocol h2c --health-grpc=shop.Cart {defaults}")).await;
    assert_eq!(
        spec(&registry).await,
        json!({"upstream": {"protocol": "h2c"}, "health": {"grpc": "shop.Cart"}})
    );
    let off = registry.json("policy set web --health-grpc=off").await;
    assert!(!off.to_string().contains("grpc"), "{off}");
}

#[tokio::test]
async fn replay_takes_patterns_as_people_type_them() {
    let registry = Cluster::start(1).await;
    registry.json("ns add web").await;
    for (flags, expected) in [
        (
            "--replay /posts/*,/docs/** --replay /search?*",
            json!({"replay": ["/posts/*", "/docs/**", "/search?*"]}),
        ),
        ("--replay none", json!({"replay": []})),
        ("--replay ALL", json!({"replay": ["all"]})),
        ("--no-replay", json!({"replay": ["all"], "no_replay": true})),
        ("--replay default", json!({"no_replay": true})),
    ] {
        registry.json(&format!("policy set web {flags}")).await;
        assert_eq!(spec(&registry).await["rollout"], expected, "{flags}");
    }

    for (pattern, text) in [("posts", "such as /posts/*"), ("/posts/:id", "write *"), ("/a?b=1", "?*")] {
        let (code, _, error) = registry.ctl(&format!("policy set web --replay {pattern}")).await;
        assert!(code == 64 && error.contains(text), "{pattern}: {error}");
    }
}
