//! `kenger pin`, and what a joining member reveals.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use tokio::net::TcpListener;

use crate::join::{Place, SECRET};
use crate::run::Running;
use crate::support::{EXIT_IO, EXIT_USAGE, eventually, kenger, text};

#[tokio::test]
async fn the_pin_needs_only_the_data_directory_and_survives_a_restart() {
    let place = Place::new();
    let pin = || kenger().args(["pin", "--data-dir"]).arg(place.data_dir()).output().unwrap();
    assert_eq!(kenger().arg("pin").output().unwrap().status.code(), Some(EXIT_USAGE));
    assert_eq!(pin().status.code(), Some(EXIT_IO));

    let member = Running::start(place.command("serve"));
    let created = member.line("created the CA");
    eventually("the pin is written", async || pin().status.success()).await;
    let first = text(&pin().stdout);
    assert!(first.len() == 65 && created.contains(first.trim()), "{first:?}");

    drop(member);
    std::fs::remove_file(place.data_dir().join("pin")).unwrap();
    let _restarted = Running::start(place.command("serve"));
    eventually("the pin is written again", async || text(&pin().stdout) == first).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joining_member_sends_no_token_to_a_server_that_asks_for_one() {
    let [newcomer, stranger] = [(); 2].map(|()| Place::new());
    let received = Arc::new(Mutex::new(Vec::new()));
    let tokens = Arc::clone(&received);
    let mock = Router::new().fallback(async move |headers: HeaderMap| {
        tokens.lock().unwrap().extend(headers.get("authorization").cloned());
        StatusCode::UNAUTHORIZED
    });
    tokio::spawn(axum::serve(TcpListener::bind(stranger.api).await.unwrap(), mock).into_future());

    let mut over_https = newcomer.command("serve");
    over_https.args(["--join", &format!("https://{}", stranger.api)]).env("KENGER_PEER_SECRET", SECRET);
    Running::start(over_https).line("waiting for the cluster");
    newcomer.start(SECRET, Some(&stranger)).line("not a member of release 0.13");
    assert!(received.lock().unwrap().is_empty());
}
