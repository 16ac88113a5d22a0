//! Derives the version of a container that has no label for it.
//!
//! Neither of Docker's own digests is equal on all machines: an image's id depends on the image store, and Compose's `config-hash`
//! on the project's directory. The formula must never change, or an upgrade would rename running versions.

use std::collections::BTreeSet;
use std::path::Path;

use kenger_types::{Invalid, ServiceVersion};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::container::{Container, Mount};
use super::labels::Labels;

/// Returns the label, or else the image's tag and a digest of what the container runs, as in `1.4-9f86d081`.
pub(super) fn of(
    container: &Container,
    labels: &Labels,
    layers: &[String],
) -> Result<ServiceVersion, Invalid> {
    if let Some(version) = &labels.version {
        return Ok(version.clone());
    }

    let config = &container.config;
    let variables = BTreeSet::from_iter(container.configured_variables());
    let mounts = BTreeSet::from_iter(
        container.mounts.iter().map(|mount| (&mount.destination, source(container, mount))),
    );
    let inputs = json!([
        layers,
        config.entrypoint,
        config.cmd,
        variables,
        config.user,
        config.working_dir,
        mounts,
        labels.port
    ]);

    let digest = format!("{:x}", Sha256::digest(inputs.to_string()));
    format!("{}-{digest:.8}", tag(&config.image)).parse()
}

pub(super) fn tag(image: &str) -> &str {
    let name = image.split('@').next().and_then(|name| name.rsplit('/').next()).unwrap_or_default();
    name.split_once(':').filter(|(repository, _)| *repository != "sha256").map_or("latest", |(_, tag)| tag)
}

/// Leaves out the project's name and directory.
fn source<'a>(container: &Container, mount: &'a Mount) -> &'a str {
    if mount.has_generated_name() {
        return "";
    }
    if !mount.name.is_empty() {
        let prefix = format!("{}_", container.compose_label("project").unwrap_or_default());
        return mount.name.strip_prefix(&prefix).unwrap_or(&mount.name);
    }

    let directory = container.compose_label("project.working_dir").unwrap_or_default();
    Path::new(&mount.source).strip_prefix(directory).ok().and_then(Path::to_str).unwrap_or(&mount.source)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTAINER: &str = r#"{
        "Image": "sha256:1",
        "Config": {"Image": "shop:1.4", "Env": ["A=1", "B=2"], "Cmd": ["serve"], "Entrypoint": null, "Labels": {
            "kenger.ns": "shop", "kenger.port": "80",
            "com.docker.compose.project": "one", "com.docker.compose.project.working_dir": "/srv/one"
        }},
        "Mounts": [{"Source": "/srv/one/v1", "Destination": "/app"}, {"Name": "one_data", "Destination": "/data"}]
    }"#;

    fn version(json: &str, layer: &str) -> String {
        let container: Container = serde_json::from_str(json).unwrap();
        let labels = Labels::parse(&container.config.labels, &[].into()).unwrap().unwrap();
        of(&container, &labels, &[layer.to_owned()]).unwrap().to_string()
    }

    #[test]
    fn only_the_variables_that_podman_adds_are_left_out() {
        for (runtime, hostname, variable, is_same) in [
            ("oci", "2d8122a04ac2", "HOSTNAME=2d8122a04ac2", true),
            ("oci", "shop", "HOSTNAME=shop", true),
            ("oci", "shop", "HOME=/root", true),
            ("oci", "shop", "HOSTNAME=0.0.0.0", false),
            ("runc", "shop", "HOSTNAME=shop", false),
            ("runc", "shop", "HOME=/root", false),
        ] {
            let mut container: serde_json::Value = serde_json::from_str(CONTAINER).unwrap();
            container["Id"] = json!("2d8122a04ac2ec51d3557fe0");
            container["HostConfig"] = json!({"Runtime": runtime});
            container["Config"]["Hostname"] = json!(hostname);
            container["Config"]["Env"] = json!(["A=1", "B=2", variable]);
            assert_eq!(
                version(&container.to_string(), "a") == "1.4-c0da8a3a",
                is_same,
                "{runtime} {variable}"
            );
        }
    }

    #[test]
    fn a_version_depends_on_what_runs_and_not_on_where() {
        let original = version(CONTAINER, "a");
        assert_eq!(original, "1.4-c0da8a3a");
        assert_ne!(version(CONTAINER, "b"), original);

        for (from, to, is_same) in [
            ("one", "two", true),
            ("sha256:1", "sha256:2", true),
            (r#""A=1", "B=2""#, r#""B=2", "A=1""#, true),
            ("shop:1.4", "mirror.test:5000/shop:1.4@sha256:3", true),
            ("A=1", "A=2", false),
            ("serve", "run", false),
            ("/v1", "/v2", false),
            ("_data", "_other", false),
        ] {
            assert_eq!(version(&CONTAINER.replace(from, to), "a") == original, is_same, "{to}");
        }
    }
}
