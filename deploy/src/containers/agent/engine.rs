//! The four requests that the agent makes to a Docker engine. All are `GET`s.
//!
//! The paths have no API version, so the engine uses its own: no single version suits both Docker 20 and Docker 29.

use std::collections::BTreeMap;
use std::error::Error;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::containers::container::{Container, Image, LabelMap, NetworkSettings, or_default};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The list has about 2 KiB for each container.
const RESPONSE_MAX_BYTES: usize = 32 << 20;
const EVENT_MAX_BYTES: usize = 1 << 20;
/// Leaves out the three `exec_*` events of each health check.
const EVENT_FILTERS: &str = r#"{"type":["container","network"],"event":["create","start","kill","die","destroy","pause","unpause","rename","health_status","connect","disconnect"]}"#;

#[derive(Clone)]
pub(super) struct Engine {
    client: reqwest::Client,
    base_url: String,
    pub(super) is_socket: bool,
}

/// A container in the list.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Summary {
    pub(super) id: String,
    #[serde(deserialize_with = "or_default")]
    pub(super) labels: LabelMap,
    #[serde(deserialize_with = "or_default")]
    pub(super) names: Vec<String>,
    state: String,
    /// Such as `Up 2 minutes (healthy)`.
    status: String,
    #[serde(deserialize_with = "or_default")]
    network_settings: NetworkSettings,
}

impl Summary {
    /// Changes when the container has to be inspected again.
    pub(super) fn fingerprint(&self) -> u64 {
        let health = self.status.split(['(', ')']).nth(1);
        let mut hasher = DefaultHasher::new();
        (&self.names, &self.state, health, &self.network_settings).hash(&mut hasher);
        hasher.finish()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Event {
    r#type: String,
    pub(super) action: String,
    actor: Actor,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Actor {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Attributes", deserialize_with = "or_default")]
    attributes: BTreeMap<String, String>,
}

impl Event {
    pub(super) fn container_id(&self) -> &str {
        self.actor.attributes.get("container").filter(|_| self.r#type == "network").unwrap_or(&self.actor.id)
    }

    /// Those of a container's event include its labels.
    pub(super) fn attributes(&self) -> &BTreeMap<String, String> {
        &self.actor.attributes
    }
}

impl Engine {
    /// Parses an address as in `DOCKER_HOST`.
    pub(super) fn new(address: &str) -> Result<Self, String> {
        let builder =
            crate::process::http::plaintext_client().redirect(Policy::none()).pool_max_idle_per_host(0);
        let (builder, authority) = match address.trim().split_once("://") {
            Some(("unix", path)) => (builder.unix_socket(Path::new(path)), "localhost"),
            Some(("tcp" | "http", authority)) => (builder, authority.trim_end_matches('/')),
            _ => return Err("must be unix:///PATH or tcp://HOST:PORT".to_owned()),
        };
        Ok(Self {
            client: builder.build().map_err(describe)?,
            base_url: format!("http://{authority}"),
            is_socket: address.trim().starts_with("unix:"),
        })
    }

    /// Includes the stopped ones.
    pub(super) async fn containers(&self) -> Result<Vec<Summary>, String> {
        self.get("/containers/json?all=1").await?.ok_or_else(|| "this is no Docker engine".to_owned())
    }

    pub(super) async fn container(&self, id: &str) -> Result<Option<Container>, String> {
        self.get(&format!("/containers/{id}/json")).await
    }

    pub(super) async fn image(&self, id: &str) -> Result<Option<Image>, String> {
        self.get(&format!("/images/{id}/json")).await
    }

    pub(super) async fn subscribe(&self) -> Result<Events, String> {
        let request =
            self.client.get(format!("{}/events", self.base_url)).query(&[("filters", EVENT_FILTERS)]);
        let response = tokio::time::timeout(REQUEST_TIMEOUT, request.send()).await;
        let response = response.map_err(|_| "GET /events: no response; a proxy must not buffer it")?;
        let response = response.and_then(Response::error_for_status).map_err(describe)?;
        Ok(Events { response, buffer: Vec::new() })
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, String> {
        let request = self.client.get(format!("{}{path}", self.base_url)).timeout(REQUEST_TIMEOUT);
        let response = request.send().await.map_err(describe)?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }

        let mut response = response.error_for_status().map_err(describe)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(describe)? {
            body.extend_from_slice(&chunk);
            if body.len() > RESPONSE_MAX_BYTES {
                return Err(format!("GET {path}: the response exceeds {RESPONSE_MAX_BYTES} bytes"));
            }
        }
        serde_json::from_slice(&body).map(Some).map_err(|error| format!("GET {path}: {error}"))
    }
}

/// A stream with one JSON object on each line.
pub(super) struct Events {
    response: Response,
    buffer: Vec<u8>,
}

impl Events {
    /// Returns `None` once the stream has ended or broken.
    pub(super) async fn next(&mut self) -> Option<Event> {
        while self.buffer.len() <= EVENT_MAX_BYTES {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                return serde_json::from_slice(self.buffer.drain(..=end).as_slice()).ok();
            }
            self.buffer.extend_from_slice(&self.response.chunk().await.ok()??);
        }
        None
    }
}

/// reqwest's own text omits the cause, such as a denied permission.
fn describe(error: reqwest::Error) -> String {
    let path = error.url().map(|url| url.path().to_owned()).unwrap_or_default();
    let error = error.without_url();
    let mut cause: &dyn Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    format!("GET {path}: {cause}")
}
