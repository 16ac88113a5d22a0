//! Reads and creates containers through the [`Host`].
//!
//! It uses the engine's API where no command will do: none creates a container from another one's description, and arguments would
//! show the values of variables to all users of the machine.

use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::host::{Host, POLL_INTERVAL, decode};
use crate::containers::container::{Container, Image};
use crate::{CommandError, Result, eventually};

impl Host {
    /// Returns the containers that match all filters of `docker ps`, including the stopped ones, by their replica numbers.
    pub(crate) async fn containers(&self, filters: &[String]) -> Result<Vec<Container>> {
        let mut list = vec!["ps", "--all", "--quiet"];
        list.extend(filters.iter().flat_map(|filter| ["--filter", filter]));

        // One may be removed between the two commands.
        let read = async || self.inspect(self.docker(&list).await?.lines()).await;
        let mut containers: Vec<Container> = eventually(POLL_INTERVAL, read).await?;
        containers.sort_by_key(Container::number);
        Ok(containers)
    }

    pub(crate) async fn has_container(&self, id: &str) -> Result<bool> {
        Ok(!self.docker(&["ps", "--all", "--quiet", "--filter", &format!("id={id}")]).await?.is_empty())
    }

    pub(crate) async fn inspect<T: DeserializeOwned>(
        &self,
        ids: impl Iterator<Item = &str>,
    ) -> Result<Vec<T>> {
        let ids = Vec::from_iter(ids);
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        decode(&self.docker(&[&["container", "inspect"], ids.as_slice()].concat()).await?)
    }

    pub(crate) async fn has_image(&self, name: &str) -> Result<bool> {
        Ok(!self.images(&[name.to_owned()].into()).await?.is_empty())
    }

    /// Returns those of the images that exist, in the same order.
    pub(crate) async fn images(&self, names: &BTreeSet<String>) -> Result<Vec<Image>> {
        self.inspect_existing("image", &Vec::from_iter(names.iter().map(String::as_str))).await
    }

    pub(crate) async fn images_by_name(&self, names: &BTreeSet<String>) -> Result<BTreeMap<String, Image>> {
        let all = self.images(names).await?;
        if all.is_empty() || all.len() == names.len() {
            return Ok(names.iter().cloned().zip(all).collect());
        }

        // The engine normalizes names, so its output does not tell which are missing.
        let mut found = BTreeMap::new();
        for name in names {
            found.extend(
                self.inspect_existing("image", &[name]).await?.pop().map(|image| (name.clone(), image)),
            );
        }
        Ok(found)
    }

    /// `kind` is `image` or `container`. The command fails if one is missing, but still prints the others.
    pub(crate) async fn inspect_existing<T: DeserializeOwned>(
        &self,
        kind: &str,
        names: &[&str],
    ) -> Result<Vec<T>> {
        if names.is_empty() {
            return Ok(Vec::new());
        }

        let output = self.docker_unchecked(&[&[kind, "inspect"], names].concat()).await?;
        // Warnings precede the array, and errors follow it.
        match (output.find("[\n"), output.rfind("\n]")) {
            (Some(start), Some(end)) if start < end => decode(&output[start..end + 2]),
            _ => Ok(Vec::new()),
        }
    }

    /// Creates a container. `networks` has their names and `EndpointSettings`.
    pub(crate) async fn create(
        &self,
        name: &str,
        mut config: Value,
        mut networks: Vec<(String, Value)>,
    ) -> Result<()> {
        // Before API 1.44, a container is created with only one network.
        networks.sort_by_key(|(network, _)| config["HostConfig"]["NetworkMode"] != *network);
        if let Some((first, endpoint)) = networks.first() {
            config["NetworkingConfig"] = json!({"EndpointsConfig": {first: endpoint}});
        }
        self.call("POST", &format!("/containers/create?name={name}"), Some(&config)).await?;

        for (network, endpoint) in networks.iter().skip(1) {
            self.attach(name, network, endpoint).await?;
        }
        Ok(())
    }

    pub(crate) async fn attach(&self, container: &str, network: &str, endpoint: &Value) -> Result<()> {
        let path = format!("/networks/{}/connect", utf8_percent_encode(network, NON_ALPHANUMERIC));
        self.call("POST", &path, Some(&json!({"Container": container, "EndpointConfig": endpoint})))
            .await
            .map(drop)
    }

    /// Runs a command in a container, and waits for its success.
    pub(crate) async fn exec(&self, container: &str, config: &Value) -> Result<()> {
        let created: Value =
            decode(&self.call("POST", &format!("/containers/{container}/exec"), Some(config)).await?)?;
        let id = created["Id"].as_str().unwrap_or_default();
        self.call("POST", &format!("/exec/{id}/start"), Some(&json!({"Detach": true}))).await?;

        loop {
            let state: Value = decode(&self.call("GET", &format!("/exec/{id}/json"), None).await?)?;
            match state["ExitCode"].as_i64() {
                None => sleep(POLL_INTERVAL).await,
                Some(0) => return Ok(()),
                Some(code) => return Err(CommandError::Other(format!("it exited with code {code}"))),
            }
        }
    }

    /// Makes the engine mount the volumes of a container that does not run. It does so to look for any file.
    pub(crate) async fn mount_volumes(&self, container: &str) -> Result<()> {
        let (status, body) =
            self.send("GET", &format!("/containers/{container}/archive?path=/kenger/none"), None).await?;
        match status.as_str() {
            "404" => Ok(()),
            _ => Err(CommandError::Other(
                decode::<Value>(&body)?["message"].as_str().unwrap_or(&body).to_owned(),
            )),
        }
    }

    /// Returns the body of a successful response.
    async fn call(&self, method: &str, path: &str, body: Option<&Value>) -> Result<String> {
        let (status, body) = self.send(method, path, body).await?;
        match status.as_str() {
            "200" | "201" => Ok(body),
            _ => Err(CommandError::Other(format!("the engine rejects {path}: {body}"))),
        }
    }

    /// Returns the status and the body, which is one line.
    async fn send(&self, method: &str, path: &str, body: Option<&Value>) -> Result<(String, String)> {
        let body = body.map(Value::to_string).unwrap_or_default();
        let head =
            format!("Host: docker\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        let request = format!("{method} {path} HTTP/1.0\r\n{head}\r\n\r\n{body}");
        let response = self.request("pipe", &["system", "dial-stdio"], &request).await?;

        let status = response.split(' ').nth(1).unwrap_or_default();
        Ok((status.to_owned(), response.lines().last().unwrap_or_default().to_owned()))
    }
}
