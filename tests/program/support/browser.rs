//! A real browser without a window: Chromium, driven by the WebDriver protocol.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use kenger_harness::http_client;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::eventually;

const STARTED: &str = "ChromeDriver was started successfully on port ";
/// Longer than any step of a test.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

// Keys, as WebDriver encodes them.
pub(crate) const ENTER: char = '\u{e007}';
pub(crate) const ESCAPE: char = '\u{e00c}';

pub(crate) struct Browser {
    driver: Child,
    /// The URL of the session.
    session: String,
    client: reqwest::Client,
    _profile: TempDir,
}

impl Browser {
    /// Starts a browser; `None` if it is not installed.
    pub(crate) async fn start() -> Option<Self> {
        Self::start_with(&["--host-resolver-rules=MAP *.test 127.0.0.1".to_owned()]).await
    }

    /// The same with these flags of Chromium.
    pub(crate) async fn start_with(flags: &[String]) -> Option<Self> {
        let mut command = Command::new("chromedriver");
        command.arg("--port=0").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        // The browser ends with the group of its driver.
        command.process_group(0);
        let mut driver = command.spawn().ok()?;
        let lines = BufReader::new(driver.stdout.take().unwrap()).lines().map_while(Result::ok);
        let port =
            { lines }.find_map(|line| Some(line.split_once(STARTED)?.1.trim_end_matches('.').to_owned()));
        let client = http_client().timeout(REQUEST_TIMEOUT).build().unwrap();
        let profile = tempfile::tempdir().unwrap();
        let arguments = [
            "--headless=new",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-proxy-server",
            "--window-size=1200,1000",
            "--lang=en",
            &format!("--user-data-dir={}", profile.path().display()),
        ];
        let arguments: Vec<_> = arguments.into_iter().chain(flags.iter().map(String::as_str)).collect();
        let options = json!({"args": arguments});
        let logs = json!({"browser": "ALL"});
        let wanted =
            json!({"browserName": "chrome", "goog:chromeOptions": options, "goog:loggingPrefs": logs});
        let session = format!("http://127.0.0.1:{}/session", port.expect("the driver has started"));
        let mut browser = Self { driver, session, client, _profile: profile };
        let created = browser.send(Method::POST, "", json!({"capabilities": {"alwaysMatch": wanted}})).await;
        browser.session = format!("{}/{}", browser.session, created["sessionId"].as_str().unwrap());
        Some(browser)
    }

    async fn send(&self, method: Method, path: &str, body: Value) -> Value {
        let mut request = self.client.request(method.clone(), format!("{}{path}", self.session));
        if method == Method::POST {
            request = request.json(&body);
        }
        let answer: Value = request.send().await.unwrap().json().await.unwrap();
        assert_eq!(answer["value"]["error"], Value::Null, "{path}: {answer}");
        answer["value"].clone()
    }

    pub(crate) async fn open(&self, url: &str) {
        self.send(Method::POST, "/url", json!({"url": url})).await;
    }

    /// Sets the size of the viewport, also below the smallest size of a window.
    pub(crate) async fn resize(&self, width: u32, height: u32) {
        let size = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        let command = json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": size});
        self.send(Method::POST, "/goog/cdp/execute", command).await;
    }

    /// Returns the value of an expression in the page.
    pub(crate) async fn value(&self, expression: &str) -> Value {
        let script = json!({"script": format!("return {expression}"), "args": []});
        self.send(Method::POST, "/execute/sync", script).await
    }

    /// Returns the text of an element, or nothing if there is none.
    pub(crate) async fn text(&self, selector: &str) -> String {
        let text = self.value(&format!("document.querySelector({})?.innerText", json!(selector))).await;
        text.as_str().unwrap_or_default().to_owned()
    }

    /// Waits until an element contains this text.
    pub(crate) async fn until(&self, selector: &str, text: &str) {
        let what = format!("{selector} contains {text:?}");
        eventually(&what, async || self.text(selector).await.contains(text)).await;
    }

    /// Clicks on the first element with this text.
    pub(crate) async fn click(&self, selector: &str, text: &str) {
        let find = format!(
            "[...document.querySelectorAll({})].find(element => element.innerText.trim() === {})",
            json!(selector),
            json!(text)
        );
        eventually(&format!("there is {text:?}"), async || self.value(&format!("!!{find}")).await == true)
            .await;
        self.value(&format!("{find}.click()")).await;
    }

    /// Types into a field, as a user does.
    pub(crate) async fn fill(&self, selector: &str, text: &str) {
        let exists = format!("!!document.querySelector({})", json!(selector));
        eventually(&format!("there is {selector}"), async || self.value(&exists).await == true).await;
        let set = format!(
            "(field => {{ field.value = {}; field.dispatchEvent(new Event('input', {{bubbles: true}})); }})\
             (document.querySelector({}))",
            json!(text),
            json!(selector)
        );
        self.value(&set).await;
    }

    /// Waits until an expression in the page is true.
    pub(crate) async fn until_true(&self, expression: &str) {
        eventually(expression, async || self.value(expression).await == true).await;
    }

    /// Presses a key in the focused element. Unlike an event from a script, it has the browser's default action.
    pub(crate) async fn press(&self, key: char) {
        let strokes = ["keyDown", "keyUp"].map(|stroke| json!({"type": stroke, "value": key}));
        let keyboard = json!({"type": "key", "id": "keyboard", "actions": strokes});
        self.send(Method::POST, "/actions", json!({"actions": [keyboard]})).await;
    }

    /// Clicks on whatever is at the center of an element.
    pub(crate) async fn click_at(&self, selector: &str) {
        let element = self.value(&format!("document.querySelector({})", json!(selector))).await;
        let steps = json!([
            {"type": "pointerMove", "origin": element, "x": 0, "y": 0},
            {"type": "pointerDown", "button": 0},
            {"type": "pointerUp", "button": 0},
        ]);
        self.send(
            Method::POST,
            "/actions",
            json!({"actions": [{"type": "pointer", "id": "mouse", "actions": steps}]}),
        )
        .await;
    }

    /// Responds to the question of `window.confirm`, and returns its text.
    pub(crate) async fn respond(&self, is_accepted: bool) -> String {
        let question = self.send(Method::GET, "/alert/text", Value::Null).await;
        self.send(Method::POST, if is_accepted { "/alert/accept" } else { "/alert/dismiss" }, json!({}))
            .await;
        question.as_str().unwrap().to_owned()
    }

    /// Returns the cookies of the current page, also those that scripts cannot read.
    pub(crate) async fn cookies(&self) -> Vec<Value> {
        serde_json::from_value(self.send(Method::GET, "/cookie", Value::Null).await).unwrap()
    }

    /// Confirms a dialog of the dashboard and waits until it has closed. The page may show the effect earlier, and closing cancels
    /// a dialog that a script has requested meanwhile.
    pub(crate) async fn confirm(&self, button: &str) {
        self.value(
            "window.hasClosed = false, dialog.addEventListener('close', () => { window.hasClosed = true })",
        )
        .await;
        self.click("dialog button:enabled", button).await;
        self.until_true("window.hasClosed").await;
    }

    /// Returns the errors of scripts and the violations of the Content-Security-Policy that the browser has logged.
    pub(crate) async fn errors(&self) -> Vec<String> {
        // Answers with an error status are logged, too.
        self.take_log(|entry| entry["level"] == "SEVERE" && entry["source"] != "network").await
    }

    /// Returns the logged requests that got no complete response. Each ends with a cause such as `net::ERR_CONNECTION_RESET`.
    pub(crate) async fn network_errors(&self) -> Vec<String> {
        self.take_log(|entry| entry["message"].as_str().unwrap().contains("net::ERR_")).await
    }

    /// Empties the log, and returns the wanted messages.
    async fn take_log(&self, is_wanted: impl Fn(&Value) -> bool) -> Vec<String> {
        let entries = self.send(Method::POST, "/se/log", json!({"type": "browser"})).await;
        let entries = entries.as_array().unwrap().iter().filter(|entry| is_wanted(entry));
        entries.map(|entry| entry["message"].as_str().unwrap().to_owned()).collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Fails if it has ended already.
        let _ = killpg(Pid::from_raw(self.driver.id().cast_signed()), Signal::SIGKILL);
        let _ = self.driver.wait();
    }
}
