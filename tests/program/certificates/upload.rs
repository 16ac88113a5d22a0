//! Uploads files that OpenSSL has written.

use std::fs;
use std::process::Command;

use kenger_harness::run;

use super::{Gateway, HOST, assert_metric, fails, status_when};
use crate::support::{Cluster, EXIT_USAGE, encodings, eventually};

fn shell(cluster: &Cluster, script: &str) {
    run(Command::new("sh").args(["-ec", script]).current_dir(cluster.directory())).unwrap();
}

/// Writes `NAME.crt` and `NAME.key`, and returns the certificate.
fn self_signed(cluster: &Cluster, name: &str, algorithm: &str, hosts: &str) -> String {
    let first = hosts.split([':', ',']).nth(1).unwrap();
    let subject = format!("-subj /CN={first} -addext subjectAltName={hosts}");
    shell(
        cluster,
        &format!(
            "openssl req -x509 -config /dev/null -nodes -newkey {algorithm} {subject} -keyout {name}.key -out {name}.crt"
        ),
    );
    fs::read_to_string(cluster.directory().join(format!("{name}.crt"))).unwrap()
}

/// Returns the line `cert add`, in which `./` stands for the cluster's directory.
fn add(cluster: &Cluster, arguments: &str) -> String {
    format!("cert add {}", arguments.replace("./", &format!("{}/", cluster.directory().display())))
}

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

#[tokio::test]
async fn every_format_works_or_names_a_conversion_that_works() {
    let cluster = Cluster::start(1).await;
    for algorithm in ["rsa:2048", P256] {
        self_signed(&cluster, "a", algorithm, "DNS:shop.test");
        shell(&cluster, "openssl pkey -in a.key -traditional -out traditional.key");
        cluster.json(&add(&cluster, "./traditional.key ./a.crt")).await;
    }
    let expected = cluster.json(&add(&cluster, "./a.crt ./a.key")).await;

    let combined =
        ["a.key", "a.crt"].map(|name| fs::read_to_string(cluster.directory().join(name)).unwrap()).concat();
    let latin1 = [b"friendlyName: caf\xe9\n", combined.as_bytes()].concat();
    for content in encodings(&combined).into_iter().chain([latin1]) {
        fs::write(cluster.directory().join("saved"), content).unwrap();
        assert_eq!(cluster.json(&add(&cluster, "./saved")).await, expected);
    }

    for (format, export, password, other) in [
        ("a DER certificate", "x509 -in a.crt -outform DER", "", "./a.key"),
        ("a DER key", "pkey -in a.key -outform DER", "", "./a.crt"),
        ("P7B", "crl2pkcs7 -nocrl -certfile a.crt -outform DER", "", "./a.key"),
        ("PFX", "pkcs12 -export -in a.crt -inkey a.key -passout pass:word", "-passin pass:word", ""),
    ] {
        shell(&cluster, &format!("openssl {export} -out binary"));
        let error =
            fails(&cluster, &add(&cluster, &format!("./binary {other}")), EXIT_USAGE, "not PEM").await;
        let advice = error.lines().find(|line| line.contains(format)).unwrap();
        shell(&cluster, &format!("{} {password}", advice.split('`').nth(1).unwrap()));
        assert_eq!(cluster.json(&add(&cluster, &format!("./NEW.pem {other}"))).await, expected, "{export}");
    }

    for format in ["", "-traditional"] {
        shell(
            &cluster,
            &format!("openssl pkey -in a.key {format} -aes128 -passout pass:word -out encrypted"),
        );
        fails(
            &cluster,
            &add(&cluster, "./a.crt ./encrypted"),
            65,
            "remove the passphrase with `openssl pkey",
        )
        .await;
    }
}

#[tokio::test]
async fn a_replacement_stays_the_default_and_drops_no_host_by_accident() {
    let cluster = Cluster::start(1).await;
    self_signed(&cluster, "wide", P256, "DNS:shop.test,DNS:www.shop.test");
    self_signed(&cluster, "narrow", P256, "DNS:shop.test");
    let is_default = async |name| status_when(&cluster, name, |_| true).await.certificate.unwrap().default;

    cluster.json(&add(&cluster, "--default ./wide.crt ./wide.key")).await;
    fails(&cluster, &add(&cluster, "./narrow.crt ./narrow.key"), 73, "also covers www.shop.test").await;
    cluster.json(&add(&cluster, "./narrow.crt ./narrow.key --name shop.test")).await;
    assert!(is_default(HOST).await);

    fails(&cluster, &add(&cluster, "./wide.crt ./wide.key --name acme:shop.test"), 65, "characters").await;
    cluster.json(&add(&cluster, "./wide.crt ./wide.key --name fallback --default")).await;
    assert!(is_default("fallback").await && !is_default(HOST).await);

    fails(&cluster, "cert delete fallback", EXIT_USAGE, "--yes").await;
    cluster.json("cert delete fallback --yes").await;
    fails(&cluster, "cert delete fallback --yes", 66, "no certificate").await;
}

#[tokio::test]
async fn a_rejected_upload_changes_nothing_and_a_gateway_without_the_grant_is_named() {
    let cluster = Cluster::start(1).await;
    let gateway = Gateway::start(&cluster, "granted", "--keys").await;
    let [first, second] = ["first", "second"].map(|name| self_signed(&cluster, name, P256, "DNS:shop.test"));

    cluster.json(&add(&cluster, "./first.crt ./first.key --wait")).await;
    fails(&cluster, &add(&cluster, "./second.crt ./first.key"), 65, "does not belong").await;
    assert!(gateway.leaf(HOST, &first).await.is_some());
    cluster.json(&add(&cluster, "./second.crt ./second.key --wait")).await;
    assert!(gateway.leaf(HOST, &second).await.is_some());

    let _denied = Gateway::start(&cluster, "denied", "").await;
    eventually("the list names the gateway and the remedy", async || {
        let (_, list, _) = cluster.ctl("cert list").await;
        list.contains("shop.test: the key is missing on denied\n") && list.contains("--role gateway --keys")
    })
    .await;
    assert_metric(&cluster, r#"kenger_certificate_gateways_missing_key{name="shop.test"} 1"#).await;
}

/// Uploads a certificate for these hosts below `.test`. Returns it, and the result of `cert add`.
async fn reissue(
    cluster: &Cluster,
    algorithm: &str,
    hosts: &str,
    days: u32,
    flags: &str,
) -> (String, (i32, String, String)) {
    let hosts: Vec<_> = hosts.split(' ').map(|host| format!("DNS:{host}.test")).collect();
    let certificate = self_signed(cluster, "new", &format!("{algorithm} -days {days}"), &hosts.join(","));
    (certificate, cluster.ctl(&add(cluster, &format!("./new.crt ./new.key {flags}"))).await)
}

async fn uploads(cluster: &Cluster) -> Vec<String> {
    let list = cluster.json("cert list").await;
    list["certificates"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["name"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn a_reissue_is_served_whatever_the_order_of_its_hosts_and_its_end() {
    let cluster = Cluster::start(1).await;
    let gateway = Gateway::start(&cluster, "gateway", "--keys").await;
    reissue(&cluster, P256, "shop www", 90, "--default").await;

    for (algorithm, hosts, days, name) in [
        (P256, "www shop", 80, "shop.test"),
        ("rsa:2048", "www shop", 70, "shop.test"),
        (P256, "api www shop", 60, "api.test"),
        (P256, "shop api www", 100, "api.test"),
    ] {
        let (certificate, (_, out, err)) = reissue(&cluster, algorithm, hosts, days, "--wait").await;
        assert!(gateway.leaf(HOST, &certificate).await.is_some(), "{hosts}: {out}{err}");
        assert!(format!("{out}{err}").contains("replaced"), "{hosts}: {out}{err}");
        assert_eq!(uploads(&cluster).await, [name]);
        assert!(status_when(&cluster, name, |_| true).await.certificate.unwrap().default);
    }
}

#[tokio::test]
async fn an_upload_that_would_not_be_served_says_so_and_other_uploads_stay() {
    let cluster = Cluster::start(1).await;
    reissue(&cluster, "rsa:2048", "shop www", 90, "--name rsa").await;
    reissue(&cluster, P256, "shop www", 80, "--name ecdsa").await;

    let (_, (code, _, err)) = reissue(&cluster, P256, "www shop", 70, "").await;
    assert!(code == 0 && !err.contains("prefer"), "{err}");
    assert_eq!(uploads(&cluster).await, ["ecdsa", "rsa"]);

    let (_, (code, _, err)) = reissue(&cluster, P256, "www", 60, "").await;
    assert!(code == 73 && err.contains("--name 'ecdsa'"), "{err}");

    for (hosts, flags) in [("www", "--name staged"), ("api www", "")] {
        let (_, (code, _, err)) = reissue(&cluster, P256, hosts, 60, flags).await;
        assert!(code == 0 && err.contains(r#"prefer the certificate "ecdsa" for www.test"#), "{err}");
    }
    assert_eq!(uploads(&cluster).await, ["api.test", "ecdsa", "rsa", "staged"]);
}
