//! All that the file says about a service's containers, to notice an edit. It has secrets, so it is neither printed nor stored.

use std::collections::BTreeMap;

use serde_json::Value;

/// Compose prints `depends_on` according to the services that it was asked for. The image's id shows the effect of `build`.
const IGNORED_FIELDS: [&str; 4] = ["build", "depends_on", "develop", "profiles"];

#[derive(Clone, PartialEq)]
pub(crate) struct Model {
    service: Value,
    /// The definitions of the volumes and networks that it uses.
    resources: Vec<Value>,
    /// Its references to configs and secrets, and their definitions.
    files: Vec<Value>,
}

impl Model {
    /// Reads the output of `docker compose config --format json`. Returns the models by the names of their services.
    pub(super) fn of_all(config: &Value) -> BTreeMap<String, Self> {
        let services = config["services"].as_object().into_iter().flatten();
        services.map(|(name, service)| (name.clone(), Self::new(config, service))).collect()
    }

    fn new(config: &Value, service: &Value) -> Self {
        let sources = |section: &'static str| {
            let references = service[section].as_array().into_iter().flatten();
            references
                .filter_map(move |reference| Some(config[section][reference["source"].as_str()?].clone()))
        };
        let networks = service["networks"].as_object().into_iter().flatten();
        let networks = networks.map(|(key, _)| config["networks"][key].clone());
        let files = ["configs", "secrets"].into_iter();
        let files = files.flat_map(|section| sources(section).chain([service[section].clone()]));

        let mut own = service.as_object().cloned().unwrap_or_default();
        own.retain(|field, _| !IGNORED_FIELDS.contains(&field.as_str()));
        Self {
            service: own.into(),
            resources: sources("volumes").chain(networks).collect(),
            files: files.collect(),
        }
    }

    pub(crate) fn has_same_files(&self, other: &Self) -> bool {
        self.files == other.files
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: &str = r#"{
        "services": {
            "web": {"image": "app:2", "depends_on": {"db": {}}, "networks": {"front": null},
                    "volumes": [{"source": "uploads"}, {"target": "/tmp"}], "configs": [{"source": "site"}]},
            "db": {"image": "postgres:16", "networks": {"back": null}, "volumes": [{"source": "rows"}]}
        },
        "networks": {"front": {"name": "shop_front"}, "back": {"name": "shop_back"}},
        "volumes": {"uploads": {"name": "shop_uploads"}, "rows": {"name": "shop_rows"}},
        "configs": {"site": {"content": "blue"}}
    }"#;

    #[test]
    fn only_what_reaches_the_containers_of_a_service_changes_its_model() {
        let model = |config: &str| Model::of_all(&config.parse().unwrap()).remove("web").unwrap();
        for (from, to, is_same, has_same_files) in [
            ("postgres:16", "postgres:17", true, true),
            ("shop_back", "other", true, true),
            ("shop_rows", "other", true, true),
            (r#"{"db": {}}"#, "{}", true, true),
            ("app:2", "app:3", false, true),
            ("shop_front", "other", false, true),
            ("shop_uploads", "other", false, true),
            ("blue", "green", false, false),
        ] {
            let edited = model(&CONFIG.replace(from, to));
            assert_eq!(
                (edited == model(CONFIG), edited.has_same_files(&model(CONFIG))),
                (is_same, has_same_files),
                "{from}"
            );
        }
    }
}
