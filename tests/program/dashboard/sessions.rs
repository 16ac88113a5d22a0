//! How sessions begin and end.

use std::sync::Arc;

use kenger_harness::{Api, Clocks, Settings};
use kenger_types::api::path;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

use super::Dashboard;
use crate::support::{Browser, Cluster, TOKEN, skip};

#[tokio::test]
async fn a_link_with_a_token_asks_before_it_replaces_the_session() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    let bob = dashboard.create_token("bob", "--role read").await;
    dashboard.log_in_as("alice", "--role admin").await;

    for (path, button, name) in
        [("services", "Keep my session", "alice"), ("routes", "Use the link's token", "bob")]
    {
        dashboard.open(&format!("{path}#token={bob}")).await;
        browser.until_true("document.body?.innerText.includes('you are already logged in')").await;
        browser.until(".account", "Token: alice").await;
        assert_eq!(browser.value("location.hash").await, "");

        browser.click("button", button).await;
        browser.until_true("!document.body?.innerText.includes('you are already logged in')").await;
        browser.until(".account", &format!("Token: {name}")).await;
    }

    // The session may not open the page of the link.
    dashboard.open(&format!("tokens#token={TOKEN}")).await;
    browser.click("button", "Use the link's token").await;
    browser.until("#tokens", "alice").await;
}

#[tokio::test]
async fn a_revoked_token_raises_an_alert_for_a_client_but_not_for_an_open_tab() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let cluster = &dashboard.cluster;
    let script = dashboard.create_token("script", "--role read").await;
    dashboard.log_in_as("colleague", "--role read").await;

    cluster.json("token revoke colleague").await;
    cluster.json("token revoke script").await;
    dashboard.browser.until("main.narrow", "Enter a token").await;
    let client = Api::new(1, &cluster.api_address(1), Some(&script));
    assert!(!client.get::<Value>(path::NODE_LIST).await.is_acknowledged());

    dashboard.open(&format!("cluster#token={TOKEN}")).await;
    dashboard.browser.until("#alerts", "script").await;
    let alerts = dashboard.browser.text("#alerts").await;
    assert!(alerts.contains("block its address") && !alerts.contains("colleague"), "{alerts}");
}

#[tokio::test]
async fn a_session_ends_after_12_hours_although_it_is_used() {
    const LIFETIME_SECONDS: i64 = 12 * 3_600;
    let directory = tempfile::tempdir().unwrap();
    let clocks = match Clocks::new(directory.path(), 1).await {
        Ok(clocks) => Arc::new(clocks),
        Err(reason) => return skip("expiry of sessions", &reason),
    };
    let settings = Settings { clocks: Some(Arc::clone(&clocks)), ..Settings::default() };
    let Some(dashboard) = Dashboard::start_with(settings).await else { return };

    clocks.of(1).set_offset(LIFETIME_SECONDS - 300);
    dashboard.open("cluster").await;
    dashboard.browser.until("#members", "leader").await;

    clocks.of(1).set_offset(LIFETIME_SECONDS + 1);
    dashboard.browser.until("main.narrow", "Enter a token").await;
    assert_eq!(dashboard.browser.cookies().await.len(), 1, "the member rejects the cookie");

    dashboard.browser.fill("input[name=token]", TOKEN).await;
    dashboard.browser.click("button", "Log in").await;
    dashboard.browser.until("#members", "leader").await;
}

/// Starts a proxy that terminates TLS, and adds no header. Returns its port.
async fn start_tls_proxy(member: String) -> u16 {
    let identity = rcgen::generate_simple_self_signed(["dashboard.test".to_owned()]).unwrap();
    let config = ServerConfig::builder_with_provider(kenger_cluster::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![identity.cert.into()], identity.signing_key.into());
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let handshake = acceptor.accept(client);
            let connection = TcpStream::connect(member.clone());
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut handshake.await?, &mut connection.await?).await
            });
        }
    });
    port
}

#[tokio::test]
async fn the_cookie_is_secure_behind_tls_and_never_sent_in_plaintext() {
    let cluster = Cluster::start(1).await;
    let member = cluster.api_address(1);
    let (ip, port) = member.split_once(':').unwrap();
    let proxy_port = start_tls_proxy(member.clone()).await;

    // Chromium trusts loopback addresses even without TLS, so it gets names.
    let hosts = format!("MAP dashboard.test:{proxy_port} 127.0.0.1, MAP *.test {ip}");
    let flags = [format!("--host-resolver-rules={hosts}"), "--ignore-certificate-errors".to_owned()];
    let Some(browser) = Browser::start_with(&flags).await else {
        return skip("dashboard", "chromium-driver is not installed");
    };

    for (host, tls_port) in [("dashboard.test", proxy_port.to_string()), ("member.test", port.to_owned())] {
        browser.open(&format!("https://{host}:{tls_port}/ui/#token={TOKEN}")).await;
        browser.until("h1", "Overview").await;
        let cookies = browser.cookies().await;
        let flags: Vec<_> =
            cookies.iter().map(|cookie| json!([cookie["secure"], cookie["httpOnly"]])).collect();
        assert_eq!(flags, [json!([true, true])], "{host}");

        browser.open(&format!("http://{host}:{port}/ui/")).await;
        browser.until("main.narrow", "Enter a token").await;
    }
}

#[tokio::test]
async fn a_token_with_a_stray_character_is_invalid() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let browser = &dashboard.browser;
    browser.click(".account button", "Log out").await;
    browser.until("main.narrow", "Enter a token").await;

    for stray in ['\u{200b}', '”', '\u{1}', 'é'] {
        browser.value("document.querySelector('output').textContent = ''").await;
        browser.fill("input[name=token]", &format!("{TOKEN}{stray}")).await;
        browser.click("main.narrow button", "Log in").await;
        browser.until("output", "The token is invalid").await;
    }
    browser.fill("input[name=token]", &format!(" {TOKEN} ")).await;
    browser.click("main.narrow button", "Log in").await;
    browser.until(".account", "Log out").await;
}
