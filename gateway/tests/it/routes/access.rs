//! Passwords, allowed networks, maintenance and error pages.

use std::cell::Cell;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures_util::future::join_all;

use super::*;
use crate::support::RawClient;
use crate::support::service::full;

/// Of `sé:same` and `other`, by Python's `hashlib`.
const HASH: &str = "pbkdf2_sha256$1000$salt$Pn5yXmMFtO3D8vyGVm3DniDaFX6UootEP6KCCabhEH8=";
const OTHER_HASH: &str = "pbkdf2_sha256$1000$salt$a9gzKaXIYfqxLozzCZmlUJ3Hbf78l6azgudtZqHR3D0=";
const BROWSER: &str = "Accept: text/html,application/xhtml+xml,*/*;q=0.8\r\n";

fn login(credentials: &str) -> String {
    format!("Authorization: basic {}\r\n", BASE64.encode(credentials))
}

async fn behind_proxy() -> Two {
    Two::start(|config| config.proxy.client.trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()]).await
}

#[test]
fn only_the_current_password_passes_and_nobody_else_sees_it() {
    run(async {
        let Two { rig, demo, .. } = Two::start(|_| ()).await;
        rig.set_route("*", json!({"passwords": {"ann": HASH, "bob": OTHER_HASH}})).await;
        let right = login("ann:sé:same");

        // The second round meets the fast digest.
        for _ in 0..2 {
            let wrong =
                ["ann:other", "ann:", "ann", "ann:sé:same\0", "bob:sé:same", "eve:sé:same"].map(login);
            for lines in wrong.into_iter().chain([String::new(), right.replace("basic", "Token")]) {
                let response = rig.fetch("a/", &lines).await;
                assert_eq!(response.status, 401, "{lines}");
                assert!(response.header("www-authenticate").unwrap().starts_with("Basic "));
            }
            join_all((0..30).map(|_| rig.fetch("a/", &right))).await;
        }
        assert_eq!(demo.requests(), 60);
        assert!(!demo.last_head().concat().to_lowercase().contains("authorization"));
        assert!(!rig.admin_json("/routes").await.to_string().contains("pbkdf2"));

        rig.set_route("*", json!({"passwords": {"ann": OTHER_HASH}})).await;
        assert_eq!(rig.fetch("a/", &right).await.status, 401);
        assert_eq!(rig.fetch("a/", &login("ann:other")).await.status, 200);
    });
}

#[test]
fn a_user_name_may_have_any_printable_character() {
    run(async {
        let two = Two::start(|_| ()).await;
        for user in ["Ann Lee", "o'neil", r"CORP\ann", "ci$", "a/b=c,d", "e\u{301}", &"a".repeat(255)] {
            two.rig.set_route("*", json!({"passwords": {user: OTHER_HASH}})).await;
            assert_eq!(two.rig.fetch("a/", &login(&format!("{user}:other"))).await.status, 200, "{user}");
        }
    });
}

#[test]
fn guesses_block_only_their_user_at_their_address() {
    run(async {
        let two = behind_proxy().await;
        two.rig.set_route("*", json!({"passwords": {"ann": HASH, "bob": OTHER_HASH}})).await;
        let status = async |address: &str, credentials: &str| {
            two.rig.fetch("a/", &format!("X-Forwarded-For: {address}\r\n{}", login(credentials))).await.status
        };
        let guesses = Cell::new(0);
        let guess =
            async || status("192.0.2.1", &format!("ann:{}", guesses.replace(guesses.get() + 1))).await;

        let statuses = join_all((0..60).map(|_| guess())).await;
        assert!(statuses.iter().filter(|status| **status == 429).count() >= 30);
        assert_eq!(status("192.0.2.2", "ann:sé:same").await, 200);
        assert_eq!(status("192.0.2.1", "bob:other").await, 200);

        crate::support::eventually("the right password is blocked too", async || {
            guess().await;
            status("192.0.2.1", "ann:sé:same").await == 429
        })
        .await;
    });
}

#[test]
fn a_script_with_an_old_password_locks_nobody_out() {
    run(async {
        let two = Two::start(|_| ()).await;
        two.rig.set_route("*", json!({"passwords": {"ann": HASH}})).await;

        for old in ["ann:other", "former:other", "ann:older"].map(login) {
            let responses = join_all((0..40).map(|_| two.rig.fetch("a/", &old))).await;
            assert!(responses.iter().all(|response| response.status == 401));
            assert_eq!(two.rig.fetch("a/", &login("ann:sé:same")).await.status, 200);
        }

        two.rig.set_route("*", json!({"passwords": {"ann": OTHER_HASH}})).await;
        assert_eq!(two.rig.fetch("a/", &login("ann:other")).await.status, 200);
    });
}

#[test]
fn networks_apply_to_the_client_that_a_trusted_proxy_names() {
    run(async {
        let proxied = behind_proxy().await;
        let direct = Two::start(|_| ()).await;
        for two in [&proxied, &direct] {
            two.rig.set_route("*", json!({"allow_from": ["192.0.2.0/25", "2001:db8::/32"]})).await;
        }

        for (client, status) in [
            ("192.0.2.127", 200),
            ("::ffff:192.0.2.1", 200),
            ("2001:db8::1", 200),
            ("192.0.2.128", 403),
            ("192.0.2.1, 198.51.100.1", 403),
        ] {
            let lines = format!("X-Forwarded-For: {client}\r\nX-Real-IP: 192.0.2.1\r\n");
            assert_eq!(proxied.rig.fetch("a/", &lines).await.status, status, "{client}");
            assert_eq!(direct.rig.fetch("a/", &lines).await.status, 403, "{client}");
        }
    });
}

#[test]
fn neither_another_spelling_nor_an_earlier_start_evades_a_restriction() {
    run(async {
        let Two { rig, demo, .. } = Two::start(|_| ()).await;
        rig.set_route("*", json!({})).await;

        for (restriction, status) in [
            (json!({"passwords": {"ann": HASH}}), 401),
            (json!({"allow_from": ["192.0.2.1"]}), 403),
            (json!({"maintenance": true}), 503),
        ] {
            rig.set_route("*/admin", json!({})).await;
            let mut upload = RawClient::connect(rig.address).await;
            upload
                .send("POST /admin HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n")
                .await;
            assert_eq!(upload.head().await.unwrap().status, 100);

            rig.set_route("*/admin", restriction).await;
            upload.send("x").await;
            assert_eq!(upload.answer().await.status, status);
            assert_eq!(
                rig.fetch("a/admin/", "Connection: upgrade\r\nUpgrade: websocket\r\n").await.status,
                status
            );
            for url in
                ["a//admin", "a/%61dmin", "a/b/../admin", "a/admin;b", "a/Admin", "a/admin%0A", "a//x/admin"]
            {
                assert_eq!(rig.fetch(url, "").await.status, status, "{url}");
            }
            assert_eq!(rig.fetch("a//administration", "").await.status, 200);
        }
        assert_eq!(demo.requests(), 3);
    });
}

#[test]
fn another_spelling_passes_with_the_passwords_of_all_its_routes() {
    run(async {
        let Two { rig, demo, .. } = Two::start(|_| ()).await;
        rig.set_route("*", json!({})).await;
        rig.set_route("*/admin", json!({"passwords": {"ann": HASH, "bob": OTHER_HASH}})).await;
        rig.set_route("*/admin/keys", json!({"passwords": {"ann": HASH}})).await;

        for (url, credentials, status) in [
            ("a/admin;jsessionid=AB12", "bob:other", 200),
            ("a/admin/Keys", "bob:other", 401),
            ("a/Admin/Keys", "ann:sé:same", 200),
        ] {
            assert_eq!(rig.fetch(url, &login(credentials)).await.status, status, "{url}");
            assert!(!demo.last_head().concat().to_lowercase().contains("authorization"));
        }
    });
}

#[test]
fn no_shared_cache_may_store_what_needed_a_password() {
    run(async {
        const PUBLIC: &str = "public, max-age=60, s-maxage=600, immutable";
        let service = Service::answering(|_| async {
            let response = http::Response::builder().header("cache-control", PUBLIC);
            response.header("cdn-cache-control", "max-age=600").body(full("")).unwrap()
        })
        .await;
        let rig = TestGateway::with_route(vec![node(service.address, 1)], json!({}), |_| ()).await;
        let users = json!({"ann": HASH});
        let with_edits = |edits| json!({"passwords": users, "response_headers": edits});

        for (options, expected) in [
            (json!({"passwords": users}), "private, max-age=60, immutable"),
            (with_edits(json!({"remove": ["cache-control"]})), "private"),
            (with_edits(json!({"set": {"cache-control": "Public,no-store"}})), "private, no-store"),
            (
                with_edits(json!({"set": {"cache-control": "private=\"a,b\"", "expires": "0"}})),
                "private, max-age=0",
            ),
            (json!({"allow_from": ["127.0.0.0/8"]}), PUBLIC),
        ] {
            rig.set_route("*/files", options).await;
            let response = rig.fetch("a/files/a", &login("ann:sé:same")).await;
            assert_eq!(response.header("cache-control"), Some(expected));

            for url in ["a/files/a", "a/Files/a"] {
                let response = rig.fetch(url, &login("ann:sé:same")).await;
                assert_eq!(response.header("cdn-cache-control").is_some(), expected == PUBLIC, "{url}");
            }
        }
    });
}

#[test]
fn listed_networks_see_a_site_during_maintenance_and_no_cache_shows_it_to_others() {
    run(async {
        let two = behind_proxy().await;
        let fetch = async |client: &str| two.rig.fetch("a/", &format!("X-Forwarded-For: {client}\r\n")).await;
        let mut options = json!({"maintenance_allow_from": ["192.0.2.0/24"]});
        two.rig.set_route("*", options.clone()).await;
        let response = fetch("198.51.100.1").await;
        assert_eq!((response.status, response.header("cache-control")), (200, None));

        options["maintenance"] = json!(true);
        two.rig.set_route("*", options.clone()).await;
        assert_eq!(fetch("198.51.100.1").await.status, 503);
        let response = fetch("192.0.2.1").await;
        assert_eq!((response.status, response.header("cache-control")), (200, Some("private")));

        options["passwords"] = json!({"ann": HASH});
        two.rig.set_route("*", options).await;
        assert_eq!(fetch("192.0.2.1").await.status, 401);
    });
}

#[test]
fn browsers_get_errors_as_html_and_programs_as_json() {
    run(async {
        let rig = TestGateway::routed(Vec::new(), |_| ()).await;
        rig.set_route("plain", json!({})).await;
        rig.set_route(
            "own",
            json!({"maintenance": true, "error_page": "<p>维护 {{ status }}: {{ message }}"}),
        )
        .await;

        for (url, code, text) in [
            ("unknown/", "no_route", "<h1>404 Not Found</h1>"),
            ("plain/", "no_nodes", "temporarily unavailable"),
            ("own/", "maintenance", "<p>维护 503 Service Unavailable: This site is down for maintenance."),
        ] {
            let page = rig.fetch(url, BROWSER).await;
            assert_eq!(
                (page.error_code(), page.header("content-type")),
                (Some(code), Some("text/html; charset=utf-8"))
            );
            assert!(page.text().contains(text), "{}", page.text());

            for types in
                ["*/*", "application/json, text/html", "text/html;q=0", "text/html, image/gif, *; q=.2"]
            {
                let response = rig.fetch(url, &format!("Accept: {types}\r\n")).await;
                assert_eq!(response.header("content-type"), Some("application/json"), "{types}");
            }
        }
    });
}
