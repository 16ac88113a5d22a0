//! Limits of requests and buffers.

use super::*;
use crate::support::RawClient;

#[test]
fn requests_beyond_the_burst_get_429_on_every_worker_and_reach_no_node() {
    run(async {
        let two = Two::start(|_| ()).await;
        let limited = json!({"rate": "1/h", "burst": 3});
        two.rig.set_route("*/login", limited.clone()).await;

        for status in [200, 200, 200, 429, 429, 429, 429, 429] {
            assert_eq!(two.rig.fetch("a/login", "").await.status, status);
        }

        // Other routes have their own limit, and adding them resets none.
        two.rig.set_route("*/", limited).await;
        let mut client = RawClient::connect(two.rig.address).await;
        client.send("GET /login HTTP/1.1\r\nHost: a\r\n\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n").await;
        let rejected = client.answer().await;
        assert_eq!(rejected.error_code(), Some("rate_limited"));
        assert!((3_500..=3_600).contains(&rejected.header("retry-after").unwrap().parse::<u32>().unwrap()));
        assert_eq!(client.answer().await.status, 200);

        assert_eq!(two.demo.requests(), 4);
        assert_eq!(two.rig.metric("version_requests_total", "").await, 4.0);
    });
}

#[test]
fn all_spellings_of_a_path_are_forwarded_under_its_limit() {
    run(async {
        let two = Two::start(|_| ()).await;
        two.rig.set_route("*", json!({})).await;
        two.rig.set_route("*/login", json!({"rate": "3/h"})).await;

        for status in [200, 429] {
            for url in ["a/login", "a/Login", "a/login;jsessionid=AB12"] {
                assert_eq!(two.rig.fetch(url, "").await.status, status, "{url}");
            }
        }
        assert_eq!(two.demo.last_head()[0], "GET /login;jsessionid=AB12");
        assert_eq!(two.rig.fetch("a/cart;jsessionid=AB12", "").await.status, 200);
    });
}

#[test]
fn buffered_bodies_take_a_bounded_number_of_files() {
    run(async {
        let two = Two::start(|config| config.proxy.buffer.files_max = 1).await;
        two.rig.set_route("*", json!({})).await;
        let upload = async || {
            let mut client = RawClient::connect(two.rig.address).await;
            client.send("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nfffff\r\n").await;
            client.send(vec![0; 100_000]).await;
            client
        };

        let _first = upload().await;
        crate::buffering::wait_for_buffer(&two.rig, "disk", |held| held > 0).await;
        assert_eq!(upload().await.answer().await.error_code(), Some("buffer_full"));
    });
}
