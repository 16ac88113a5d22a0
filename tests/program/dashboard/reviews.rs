//! The API, `kengerctl` and the dashboard say the same about a change, because the member does.

use kenger_harness::http_client;
use kenger_types::Reason;
use kenger_types::api::path;
use kenger_types::reason::code;
use serde_json::{Value, json};

use super::{Dashboard, SUBMIT};
use crate::support::TOKEN;

/// Of the password `sesame`.
const HASH: &str = "$apr1$1RoL/es2$ICk78Oymn9HGbpOvTiPuG1";
const BUTTON: &str = "#action form[data-body] [type=submit]";

/// One change, as each interface asks for it.
struct Action {
    path: &'static str,
    body: Value,
    command: String,
    /// The fields of the dialog; none if the dashboard has no such action.
    fields: Vec<(&'static str, String)>,
}

impl Action {
    fn new(path: &'static str, body: Value, command: &str, fields: &[(&'static str, &str)]) -> Self {
        let fields = fields.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        Self { path, body, command: command.to_owned(), fields }
    }

    /// Creates a route with these flags, which the TOML text says too.
    fn route(name: &str, flags: &str, text: &str) -> Self {
        let spec: Value = toml::from_str(text).unwrap();
        let body = json!({"put": [{"kind": "route", "name": name, "spec": spec}], "create_namespaces": true});
        let fields = [("do", "route"), ("new-name", name), ("text", text)];
        Self::new(path::RESOURCE_BATCH, body, &format!("route set {name} {flags}"), &fields)
    }

    fn open_route(name: &str, ns: &str) -> Self {
        Self::route(name, ns, &format!("namespace = '{ns}'"))
    }

    fn split(shares: [(&'static str, u8); 2]) -> Self {
        let [(first, one), (second, other)] = shares.map(|(field, share)| (&field["share.".len()..], share));
        let body = json!({"ns": "web", "shares": {first: one, second: other}});
        let command = format!("split set web {first}={one} {second}={other}");
        let mut action = Self::new(path::SPLIT_SET, body, &command, &[("do", "split"), ("ns", "web")]);
        action.fields.extend(shares.map(|(field, share)| (field, share.to_string())));
        action
    }

    fn undo(revision: &Value) -> Self {
        let fields = [("do", "undo"), ("revision", &*revision.to_string())];
        Self::new(path::AUDIT_UNDO, json!({"revision": revision}), &format!("undo {revision}"), &fields)
    }

    fn steer(path: &'static str, name: &str) -> Self {
        Self::new(path, json!({"ns": "web"}), &format!("rollout {name} web"), &[("do", name), ("ns", "web")])
    }

    fn weight(port: u16, weight: u16) -> Self {
        let body = json!({"ns": "web", "host": "127.0.0.1", "port": port, "weight": weight});
        let node = format!("127.0.0.1:{port}");
        let fields = [("do", "weight"), ("ns", "web"), ("node", &*node), ("weight", &*weight.to_string())];
        Self::new(path::NODE_WEIGHT, body, &format!("node weight web {node} {weight}"), &fields)
    }
}

/// The code of what the member says.
#[derive(Debug, Clone, Copy)]
enum Verdict {
    Error(&'static str),
    Hazard(&'static str),
    Remark(&'static str),
    /// No hazard, and no remark with this code.
    Without(&'static str),
}

impl Dashboard {
    async fn protected(&self, name: &str, ns: &str) -> Action {
        let users = self.cluster.directory().join("users");
        std::fs::write(&users, format!("ann:{HASH}")).unwrap();
        let flags = format!("{ns} --password-file {}", users.display());
        Action::route(name, &flags, &format!("namespace = '{ns}'\npasswords.ann = '{HASH}'"))
    }

    /// Returns the status and the body of the response.
    async fn send(&self, action: &Action, terms: Value) -> (u16, Value) {
        let mut body = action.body.clone();
        body.as_object_mut().unwrap().extend(terms.as_object().cloned().unwrap());
        let url = format!("http://{}{}", self.cluster.api_address(1), action.path);
        let response =
            http_client().build().unwrap().post(url).bearer_auth(TOKEN).json(&body).send().await.unwrap();
        (response.status().as_u16(), response.json().await.unwrap())
    }

    async fn last_change(&self) -> Value {
        self.cluster.json("history --limit 1").await[0]["revision"].clone()
    }

    async fn open_action(&self, action: &Action, language: &str) {
        self.browser.value(&format!("document.cookie = 'kenger_language={language}; path=/ui/'")).await;
        let url = reqwest::Url::parse_with_params(&format!("{}action", self.root), &action.fields).unwrap();
        self.browser.open(url.as_str()).await;
    }

    /// Checks what each interface says about a change, and that none has made it.
    async fn expect(&self, action: &Action, verdict: Verdict) {
        let before = self.last_change().await;
        let reason = self.expect_of_api(action, verdict).await;
        let text = reason.as_ref().map_or("", Reason::text);

        let (exit_code, dry_run_flags) = match verdict {
            Verdict::Error(_) => (65, &["", "--dry-run", "--yes"][..]),
            Verdict::Hazard(_) => (73, &["", "--dry-run"][..]),
            Verdict::Remark(_) | Verdict::Without(_) => (0, &["--dry-run"][..]),
        };
        for flag in dry_run_flags {
            let (code, _, errors) = self.cluster.ctl(&format!("{} {flag}", action.command)).await;
            assert!(
                code == exit_code && errors.contains(text),
                "{} {flag}: {code}: {errors}",
                action.command
            );
        }

        let chinese = reason.as_ref().map(Reason::chinese).unwrap_or_default();
        assert!(reason.is_none() || chinese != text, "{text} has no translation");
        for (language, text) in
            [("zh-CN", &*chinese), ("en", text)].into_iter().filter(|_| !action.fields.is_empty())
        {
            self.open_action(action, language).await;
            self.browser.until("#action", text).await;
            let enabled = self.browser.value(&format!("!!document.querySelector('{BUTTON}:enabled')")).await;
            assert_eq!(enabled, exit_code == 0, "{}: {}", action.command, self.browser.text("#action").await);
        }
        assert_eq!(self.last_change().await, before, "{}", action.command);
    }

    async fn expect_of_api(&self, action: &Action, verdict: Verdict) -> Option<Reason> {
        let (status, response) = self.send(action, json!({"confirm": [], "dry_run": true})).await;
        let (expected_status, code, reasons) = match verdict {
            Verdict::Error(code) => (400, code, json!([response["coded_message"]])),
            Verdict::Hazard(code) => (409, code, json!([response["hazards"][0]["reason"]])),
            Verdict::Remark(code) | Verdict::Without(code) => (200, code, response["remarks"].clone()),
        };
        assert_eq!(status, expected_status, "{}: {response}", action.command);
        if status != 200 {
            assert_eq!(self.send(action, json!({"confirm": []})).await, (status, response.clone()));
        }

        let reasons: Option<Vec<Reason>> = serde_json::from_value(reasons).unwrap();
        let found = reasons.into_iter().flatten().find(|reason| reason.has(code));
        assert_eq!(found.is_none(), matches!(verdict, Verdict::Without(_)), "{}: {response}", action.command);
        found
    }

    /// Ticks the boxes of a dialog's hazards, and makes its change.
    async fn confirm_in_dialog(&self, action: &Action) {
        self.open_action(action, "en").await;
        self.browser.value("document.querySelectorAll('[name^=confirm]').forEach(box => box.click())").await;
        self.browser.until("#action code", "--yes").await;
        let button = format!("document.querySelector('{BUTTON}:enabled')");
        self.browser.until_true(&format!("!!{button}")).await;
        self.browser.value(&format!("{button}.click()")).await;
        self.browser.until_true("!location.pathname.endsWith('action')").await;
    }

    async fn make(&self, action: &Action) {
        self.cluster.json(&action.command).await;
    }

    async fn with_versions() -> Option<Self> {
        let dashboard = Self::start().await?;
        for (port, version) in [(1, "v1"), (2, "v2")] {
            dashboard
                .cluster
                .json(&format!("node register web 127.0.0.1:{port} -m version={version} --ttl 600"))
                .await;
        }
        Some(dashboard)
    }
}

#[tokio::test]
async fn a_second_host_for_a_protected_path_is_a_hazard_in_either_order() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let hazard = Verdict::Hazard(code::bypasses_password);
    let harmless = Verdict::Without(code::bypasses_password);

    dashboard.make(&dashboard.protected("shop.test/admin", "shop").await).await;
    dashboard.expect(&Action::open_route("www.shop.test", "shop"), hazard).await;
    for (name, ns) in
        [("office@www.shop.test", "shop"), ("www.shop.test/api", "shop"), ("www.shop.test", "blog")]
    {
        dashboard.expect(&Action::open_route(name, ns), harmless).await;
    }

    dashboard.make(&Action::open_route("www.blog.test", "blog")).await;
    let protect = dashboard.protected("blog.test/admin", "blog").await;
    dashboard.expect(&protect, hazard).await;
    assert_eq!(dashboard.send(&protect, json!({})).await.0, 409);
    assert_eq!(
        dashboard.send(&protect, json!({"allow_open": {"passwords": true}, "dry_run": true})).await.0,
        200
    );

    dashboard.confirm_in_dialog(&protect).await;
    assert_eq!(dashboard.cluster.json("route list --ns blog").await.as_array().unwrap().len(), 2);
    dashboard.expect(&Action::open_route("m.blog.test", "blog"), harmless).await;
}

#[tokio::test]
async fn a_restriction_of_a_pattern_is_an_error() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let error = Verdict::Error(code::restricts_pattern);

    dashboard.expect(&dashboard.protected("shop.test/teams/:id/billing", "web").await, error).await;
    let text = "namespace = 'web'\nallow_from = ['::1']";
    dashboard.expect(&Action::route("shop.test/admin$", "web --allow-from ::1", text), error).await;

    let open = Action::open_route("shop.test/teams/:id/billing", "web");
    dashboard.expect(&open, Verdict::Remark(code::literal_segment)).await;
    let literal = dashboard.protected("shop.test/v1/model:predict", "web").await;
    dashboard.expect(&literal, Verdict::Without(code::literal_segment)).await;
    let operation = dashboard.protected("shop.test/fhir/$export", "web").await;
    dashboard.expect(&operation, Verdict::Hazard(code::restricts_literal_path)).await;
}

#[tokio::test]
async fn a_redirect_loop_is_an_error_and_a_gap_in_a_maintenance_a_remark() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let redirect =
        |name, url| Action::route(name, &format!("--redirect {url}"), &format!("redirect = '{url}'"));
    let error = Verdict::Error(code::redirects_endlessly);

    dashboard.expect(&redirect("a.test", "https://a.test"), error).await;
    dashboard.make(&redirect("b.test", "https://a.test")).await;
    dashboard.expect(&redirect("a.test", "https://b.test"), error).await;
    dashboard
        .expect(&redirect("a.test", "https://c.test"), Verdict::Without(code::other_redirects_loop))
        .await;

    dashboard.cluster.json("route set shop.test web --maintenance").await;
    for (name, ns) in [("shop.test/api", "api"), ("www.shop.test", "web")] {
        dashboard.expect(&Action::open_route(name, ns), Verdict::Remark(code::open_during_maintenance)).await;
    }
    dashboard
        .expect(&Action::open_route("blog.test", "blog"), Verdict::Without(code::open_during_maintenance))
        .await;
}

#[tokio::test]
async fn a_split_or_its_undo_without_a_node_is_a_hazard() {
    let Some(dashboard) = Dashboard::with_versions().await else { return };
    let hazard = Verdict::Hazard(code::split_without_nodes);
    let back = Action::split([("share.v1", 100), ("share.v2", 0)]);
    dashboard.make(&back).await;
    dashboard.make(&Action::split([("share.v1", 0), ("share.v2", 100)])).await;
    let undo = Action::undo(&dashboard.last_change().await);
    dashboard.expect(&undo, Verdict::Without(code::no_node_serves)).await;

    dashboard.cluster.json("node deregister web 127.0.0.1:1").await;
    dashboard.expect(&undo, hazard).await;
    dashboard.expect(&back, hazard).await;
    dashboard
        .expect(
            &Action::split([("share.v1", 50), ("share.v2", 50)]),
            Verdict::Remark(code::share_without_nodes),
        )
        .await;

    // Only a split's request without the field passes, and it still learns of the hazard.
    assert_eq!(dashboard.send(&undo, json!({})).await.0, 409);
    let (status, response) = dashboard.send(&back, json!({"dry_run": true})).await;
    assert_eq!((status, &response["hazards"][0]["reason"]["code"]), (200, &json!(code::split_without_nodes)));

    dashboard.confirm_in_dialog(&undo).await;
    assert_eq!(dashboard.cluster.json("split show web").await[0]["shares"]["v1"], 100);
}

#[tokio::test]
async fn traffic_for_a_failed_version_and_an_abort_without_old_nodes_get_remarks() {
    let Some(dashboard) = Dashboard::with_versions().await else { return };
    dashboard.cluster.json("rollout start web --from v1 --to v2 --manual --steps 50,100").await;
    dashboard.open("ns/web").await;
    dashboard.browser.until("#rollouts", "step 1 of").await;

    let abort = Action::steer(path::ROLLOUT_ABORT, "abort");
    dashboard.expect(&abort, Verdict::Without(code::no_node_serves)).await;
    dashboard.make(&Action::weight(1, 0)).await;
    dashboard.expect(&abort, Verdict::Remark(code::no_node_serves)).await;
    let (code, _, remarks) = dashboard.cluster.ctl(&abort.command).await;
    assert!(code == 0 && remarks.contains("leaves no node that serves"), "{remarks}");

    dashboard.make(&Action::weight(1, 100)).await;
    let remark = Verdict::Remark(code::serves_aborted);
    dashboard.expect(&Action::split([("share.v1", 90), ("share.v2", 10)]), remark).await;
    let fields = [("do", "clear"), ("ns", "web")];
    dashboard
        .expect(&Action::new(path::SPLIT_CLEAR, json!({"ns": "web"}), "split clear web", &fields), remark)
        .await;
    dashboard
        .expect(&Action::split([("share.v1", 100), ("share.v2", 0)]), Verdict::Without(code::serves_aborted))
        .await;
}

#[tokio::test]
async fn renaming_a_namespace_whose_nodes_send_heartbeats_is_a_hazard() {
    let Some(dashboard) = Dashboard::with_versions().await else { return };
    dashboard.cluster.json("node register db 127.0.0.1:3 --static").await;
    let rename = |ns: &str| {
        let body = json!({"name": ns, "new_name": "www"});
        Action::new(path::NAMESPACE_UPDATE, body, &format!("ns update {ns} --rename www"), &[])
    };

    dashboard.expect(&rename("web"), Verdict::Hazard(code::renames_live_namespace)).await;
    dashboard.expect(&rename("db"), Verdict::Without(code::renames_live_namespace)).await;
    dashboard.cluster.json("ns update web --description shop").await;
    assert_eq!(dashboard.send(&rename("web"), json!({})).await.0, 200, "as in the original API");
}

#[tokio::test]
async fn a_weight_gets_remarks_about_failing_nodes_and_about_its_end() {
    let Some(dashboard) = Dashboard::start().await else { return };
    let service = dashboard.start_half_failing_service().await;
    let [working, failing] = [service.working.port(), service.failing.port()];
    dashboard.expect(&Action::weight(working, 0), Verdict::Remark(code::no_node_serves)).await;
    dashboard.expect(&Action::weight(failing, 0), Verdict::Without(code::no_node_serves)).await;

    dashboard.cluster.json("node register web 127.0.0.1:1 --weight 10 --ttl 600").await;
    dashboard.expect(&Action::weight(1, 100), Verdict::Remark(code::weight_ends_with_node)).await;
    dashboard.expect(&Action::weight(1, 200), Verdict::Without(code::weight_ends_with_node)).await;
}

#[tokio::test]
async fn the_request_of_an_abort_dialog_ends_no_later_rollout() {
    let Some(dashboard) = Dashboard::with_versions().await else { return };
    let first = dashboard.cluster.json("rollout start web --from v1 --to v2 --manual").await["id"].take();
    dashboard.open_dialog("ns/web", "Abort").await;
    let body =
        dashboard.browser.value(&format!("document.querySelector('{SUBMIT}').form.dataset.body")).await;
    let body: Value = serde_json::from_str(body.as_str().unwrap()).unwrap();
    let second = dashboard.cluster.json("rollout start web --to v3 --manual --replace").await["id"].take();

    for (path, name) in
        [(path::ROLLOUT_PAUSE, "pause"), (path::ROLLOUT_RESUME, "resume"), (path::ROLLOUT_ABORT, "abort")]
    {
        let (status, response) = dashboard.send(&Action::new(path, body.clone(), "", &[]), json!({})).await;
        assert_eq!(
            (status, &response["coded_message"]["code"]),
            (409, &json!(code::other_rollout)),
            "{name}"
        );
        assert_eq!(
            dashboard.cluster.ctl(&format!("rollout {name} web --rollout {first}")).await.0,
            73,
            "{name}"
        );
    }
    for (name, state) in [("pause", "paused"), ("resume", "waiting"), ("abort", "aborted")] {
        assert_eq!(
            dashboard.cluster.json(&format!("rollout {name} web --rollout {second}")).await["state"],
            state
        );
    }
}

#[tokio::test]
async fn ending_a_drain_shows_a_weight_that_has_changed_meanwhile() {
    let Some(dashboard) = Dashboard::with_versions().await else { return };
    let browser = &dashboard.browser;
    dashboard.cluster.json("node drain web 127.0.0.1:1").await;
    dashboard.open_dialog("ns/web", "End draining").await;
    browser.until("dialog", "has the weight 100 again").await;

    // As after a lost connection, the dialog is not refreshed.
    browser.value("(events.close(), clearTimeout(retry), clearTimeout(typing), newest++, true)").await;
    dashboard.make(&Action::weight(1, 5000)).await;
    browser.value(&format!("document.querySelector('{SUBMIT}').click()")).await;
    browser.until("dialog li.bad", "from 100 to 5000").await;
    assert_eq!(dashboard.node(1).await["weight"], 0);

    browser.confirm("End the draining of 127.0.0.1:1").await;
    assert_eq!(dashboard.node(1).await["weight"], 5000);
}
