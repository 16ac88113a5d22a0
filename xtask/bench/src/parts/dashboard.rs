//! Measures the dashboard's first contentful paint in Chromium, with 500 namespaces.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::Plan;
use crate::clock::{pause, retry, wait_until};
use crate::lab::{Lab, Process, TOKEN, free_addresses, output};
use crate::load::quantile;
use crate::members::Members;
use crate::table::Row;

const NAMESPACES: u16 = 500;
const NODES_PER_NAMESPACE: u8 = 3;
const PAGES: [&str; 2] = ["/ui/", "/ui/services"];
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time on a blank page before each load, in which the member notices that it has no viewer.
const AWAY: Duration = Duration::from_secs(3);
const FIRST_PAINT_MS: &str = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime";

pub(crate) fn run(lab: &Lab, plan: &Plan) -> Result<Vec<Row>, String> {
    let lab = lab.nested("dashboard", &lab.kenger)?;
    let members = Members::start(&lab)?;
    for namespace in 0..NAMESPACES {
        for node in 1..=NODES_PER_NAMESPACE {
            let address = SocketAddr::from(([127, 64, 0, node], 1 + namespace));
            members.register(&format!("service-{namespace}"), address, 100)?;
        }
    }

    let member = &members.endpoints()[0];
    let browser = Browser::start(&lab)?;
    browser.open(&format!("{member}/ui/#token={TOKEN}"))?;
    wait_until("the overview lists namespaces", TIMEOUT, || {
        browser.evaluate("document.body.innerText.includes('service-0')") == Ok(json!(true))
    })?;

    let row = |page: &str| {
        let runs = (0..plan.rounds).map(|_| browser.first_paint_ms(&format!("{member}{page}")));
        let runs = runs.collect::<Result<Vec<_>, _>>()?;
        let of = |q| quantile(runs.iter().copied(), q);
        let conditions =
            format!("{NAMESPACES} namespaces; headless Chromium, logged in; {} loads", runs.len());
        let ours = format!("median {:.0} ms, max {:.0} ms", of(0.5), of(1.0));
        Ok(Row::new(format!("first paint of {page}"), ours).conditions(conditions))
    };
    PAGES.into_iter().map(row).collect()
}

/// A WebDriver session.
struct Browser {
    url: String,
    _driver: Process,
}

impl Browser {
    fn start(lab: &Lab) -> Result<Self, String> {
        let [address] = free_addresses()?;
        let driver = lab
            .start("chromedriver", Command::new("chromedriver").arg(format!("--port={}", address.port())))?;

        let profile = format!("--user-data-dir={}", lab.path("profile").display());
        let arguments = ["--headless=new", "--no-sandbox", "--disable-gpu", "--no-proxy-server", &profile];
        let wanted =
            json!({ "capabilities": { "alwaysMatch": { "goog:chromeOptions": { "args": arguments } } } });
        let url = format!("http://{address}/session");
        let session = retry(TIMEOUT, || call("POST", &url, &wanted))?;
        Ok(Self {
            url: format!("{url}/{}", session["sessionId"].as_str().unwrap_or_default()),
            _driver: driver,
        })
    }

    fn open(&self, url: &str) -> Result<(), String> {
        call("POST", &format!("{}/url", self.url), &json!({ "url": url })).map(drop)
    }

    fn evaluate(&self, expression: &str) -> Result<Value, String> {
        let script = json!({ "script": format!("return {expression}"), "args": [] });
        call("POST", &format!("{}/execute/sync", self.url), &script)
    }

    fn first_paint_ms(&self, url: &str) -> Result<f64, String> {
        self.open("about:blank")?;
        pause(AWAY);
        self.open(url)?;
        retry(TIMEOUT, || {
            self.evaluate(FIRST_PAINT_MS)?.as_f64().ok_or_else(|| format!("{url} is not painted"))
        })
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Ends Chromium, which would outlive its driver. It fails only if Chromium has ended already.
        let _ = call("DELETE", &self.url, &json!({}));
    }
}

/// Uses curl, because chromedriver rejects the HTTP/1.0 of [`crate::http`].
fn call(method: &str, url: &str, body: &Value) -> Result<Value, String> {
    let mut curl = Command::new("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--fail",
        "--noproxy",
        "*",
        "--max-time",
        "60",
        "--request",
        method,
    ]);
    let response = output(curl.args(["--json", &body.to_string(), url]))?;
    let response: Value = serde_json::from_slice(&response).map_err(|error| format!("{url}: {error}"))?;
    Ok(response["value"].clone())
}
