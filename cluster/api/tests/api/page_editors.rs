//! The dashboard's editors for the configuration, routes and policies, and its undo.

use kenger_api::token::Role;
use reqwest::Method;
use serde_json::{Value, json};

use crate::page::{attribute, confirm};
use crate::sessions::log_in;
use crate::support::{ADMIN, Options, Server, answer, token, upgraded};

struct Browser {
    server: Server,
    cookie: String,
}

impl Browser {
    async fn start() -> Self {
        let server = upgraded(Options::default()).await;
        let cookie = log_in(&server, ADMIN).await;
        Self { server, cookie }
    }

    async fn preview(&self, fields: Value) -> String {
        let request = self.server.bare(Method::POST, "/ui/preview").header("cookie", &self.cookie);
        answer(request.json(&fields)).await.text
    }

    /// Confirms an action whose preview has these texts.
    async fn change(&self, fields: Value, texts: &[&str]) {
        let dialog = self.preview(fields).await;
        texts.iter().for_each(|text| assert!(dialog.contains(text), "{text}: {dialog}"));
        confirm(&self.server, &self.cookie, &dialog).await.data();
    }

    async fn assert_rejected(&self, fields: Value, text: &str) {
        let dialog = self.preview(fields).await;
        assert!(dialog.contains(text) && !dialog.contains("/ui/api"), "{text}: {dialog}");
    }

    async fn entry(&self) -> Value {
        self.server.get("/api/config/list").await.data()["items"][0].clone()
    }

    async fn resource(&self, kind: &str) -> Value {
        self.server.get(&format!("/api/resource/list?kind={kind}")).await.data()[0].clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_configuration_entry_is_added_edited_restored_and_deleted() {
    let browser = Browser::start().await;
    let add = json!({"do": "config", "new-name": " app ", "text": "-a\r\nb\r\n"});
    browser
        .change(
            add.clone(),
            &["<ins>+ b</ins>", "printf %b '-a\\r\n", "--type=str --if-revision=0 --file=- app"],
        )
        .await;
    browser.assert_rejected(add, "already exists").await;
    browser.assert_rejected(json!({"do": "config", "name": "app", "text": "-a\nb\n"}), "No changes").await;
    browser.assert_rejected(json!({"do": "config", "name": "app", "type": "int"}), "an integer").await;

    let edit = json!({"do": "config", "name": "app", "text": "-a\n<c>\n"});
    browser.change(edit, &["<del>- b</del><ins>+ &lt;c&gt;</ins>"]).await;
    let edited = browser.entry().await;
    assert_eq!(edited["value"], "-a\r\n<c>\r\n");

    let undo = json!({"do": "undo", "revision": edited["mod_revision"].to_string()});
    browser.change(undo, &["<del>- &lt;c&gt;</del><ins>+ b</ins>", "kengerctl undo "]).await;
    assert_eq!(browser.entry().await["value"], "-a\r\nb\r\n");

    browser.change(json!({"do": "delete-config", "name": "app"}), &["config delete"]).await;
    assert_eq!(browser.entry().await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_editor_never_overwrites_a_change_that_it_has_not_shown() {
    let browser = Browser::start().await;
    browser.change(json!({"do": "config", "new-name": "n", "type": "int", "text": "1"}), &[]).await;
    let opened = browser.entry().await["mod_revision"].to_string();
    let mut edit = json!({"do": "config", "name": "n", "text": "2", "opened-at": opened});
    let delete = json!({"do": "delete-config", "name": "n", "opened-at": opened});
    browser.server.post("/api/config/update", json!({"key": "n", "value": 7})).await.data();

    for fields in [&edit, &delete] {
        let dialog = browser.preview(fields.clone()).await;
        assert!(dialog.contains("Someone has changed this"), "{dialog}");
        assert_eq!(confirm(&browser.server, &browser.cookie, &dialog).await.status, 409);
    }
    edit["overwrite"] = browser.entry().await["mod_revision"].to_string().into();
    browser.change(edit, &["<del>- 7</del>"]).await;
    assert_eq!(browser.entry().await["value"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_and_policies_are_validated_before_they_are_saved() {
    let browser = Browser::start().await;
    let add = json!({"do": "route", "new-name": "https://Shop.test/api/", "target": "web", "text": "compress = true"});
    browser.change(add.clone(), &["did not exist and is created", "| kengerctl apply -"]).await;
    let route = browser.resource("route").await;
    assert_eq!(route["name"], "shop.test/api");
    assert_eq!(route["spec"], json!({"namespace": "web", "compress": true}));
    browser.assert_rejected(add, "already exists").await;

    let edit = |text: &str| json!({"do": "route", "name": "shop.test/api", "text": text});
    browser.assert_rejected(edit("compres = true"), "unknown field").await;
    browser.assert_rejected(edit("\nrate = 5/s"), "line 2").await;
    browser.change(edit("burst = 9\nrate = '5/s'"), &["<del>- compress = true</del>"]).await;
    let limited = json!({"namespace": "web", "rate": "5/s", "burst": 9});
    assert_eq!(browser.resource("route").await["spec"], limited);

    browser.change(json!({"do": "policy", "name": "web", "text": "rollout.manual = true"}), &[]).await;
    assert_eq!(browser.resource("policy").await["spec"], json!({"rollout": {"manual": true}}));

    browser
        .change(json!({"do": "delete-route", "name": "shop.test/api"}), &["route delete shop.test/api"])
        .await;
    assert_eq!(browser.resource("route").await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_opens_a_path_needs_a_tick() {
    let browser = Browser::start().await;
    let route =
        |name: &str, text: &str| json!({"do": "route", "new-name": name, "target": "web", "text": text});
    browser.change(route("a.test", ""), &[]).await;
    let is_disabled = |dialog: &str| dialog.contains(r#"type="submit" disabled"#);

    for action in ["add", "delete", "undo"] {
        browser.change(route(&format!("a.test/{action}"), "allow_from = ['::1']"), &[]).await;
        let listed = browser.server.get(&format!("/api/resource/list?name=a.test/{action}")).await;
        let mut fields = match action {
            "add" => route("a.test/add/open", ""),
            "delete" => json!({"do": "delete-route", "name": "a.test/delete"}),
            _ => json!({"do": "undo", "revision": listed.data()[0]["mod_revision"].to_string()}),
        };

        fields["confirm.loses_allow_list"] = "the tick of another text".into();
        let dialog = browser.preview(fields.clone()).await;
        assert!(is_disabled(&dialog) && dialog.contains("would be served without an allow list"), "{dialog}");
        assert_eq!(confirm(&browser.server, &browser.cookie, &dialog).await.status, 409);

        let checkbox = &dialog[dialog.find(r#"name="confirm.loses_allow_list""#).unwrap()..];
        fields["confirm.loses_allow_list"] = attribute(checkbox, "value").into();
        assert!(!is_disabled(&browser.preview(fields.clone()).await));
        browser.change(fields, &[" --yes"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_sees_no_secret_of_a_route() {
    let tokens = vec![token(ADMIN, Role::Admin, &[]), token("reader", Role::Read, &[])];
    let server = upgraded(Options { tokens, ..Options::default() }).await;
    let spec = json!({"namespace": "web", "request_headers": {"set": {"x-key": "sesame"}}});
    let batch =
        json!({"put": [{"kind": "route", "name": "a.test", "spec": spec}], "create_namespaces": true});
    let revision = server.post("/api/resource/batch", batch).await.data()["revision"].clone();

    let change = format!("/ui/action?do=show-change&revision={revision}&show-secrets=1");
    for path in ["/ui/action?do=route&name=a.test&show-secrets=1", &change] {
        for (viewer, sees_it) in [(ADMIN, true), ("reader", false)] {
            let html = answer(server.bare(Method::GET, path).bearer_auth(viewer)).await.text;
            assert!(
                html.contains("x-key") && html.contains("sesame") == sees_it,
                "{viewer} at {path}: {html}"
            );
        }
    }
}
