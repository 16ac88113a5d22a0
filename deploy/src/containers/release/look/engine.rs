//! Reads the project's containers and images.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use kenger_types::Node;

use crate::Result;
use crate::containers::container::{Container, Image, Mount};
use crate::containers::labels::Labels;
use crate::containers::release::docker::service::{Service, is_leftover};
use crate::containers::release::records::Records;
use crate::containers::release::session::is_node_of;
use crate::containers::release::snapshot::{Instance, Kind, Template};

pub(super) struct Inventory {
    /// Also those of hooks and of `docker compose run`.
    pub(super) containers: Vec<Container>,
    /// By their ids, those of the file, the containers and the records that exist.
    pub(super) images: BTreeMap<String, Image>,
    /// By the names in the file, the ids of those images.
    pub(super) tags: BTreeMap<String, String>,
}

impl Inventory {
    pub(super) async fn read(service: &Service<'_>, records: &Records) -> Result<Self> {
        let containers = service.containers_of_project().await?;
        let project = &service.project;
        let names = BTreeSet::from_iter(project.with_containers().map(|(name, _)| project.image_of(name)));
        let named = service.host.images_by_name(&names).await?;
        let tags = named.iter().map(|(name, image)| (name.clone(), image.id.clone())).collect();
        let images = named.into_values().map(|image| (image.id.clone(), image)).collect();

        let mut ids = records.image_ids(service)?;
        ids.extend(containers.iter().map(|container| container.image.clone()));
        let mut inventory = Self { containers, images, tags };
        inventory.add_images(service, ids).await?;
        Ok(inventory)
    }

    pub(super) async fn add_images(
        &mut self,
        service: &Service<'_>,
        mut ids: BTreeSet<String>,
    ) -> Result<()> {
        ids.retain(|id| !self.images.contains_key(id));
        let found = service.host.images(&ids).await?;
        self.images.extend(found.into_iter().map(|image| (image.id.clone(), image)));
        Ok(())
    }

    /// Makes the images unknown that `docker compose up` would pull or build again for the application's other services.
    pub(super) fn forget_tags_that_may_move(&mut self, service: &Service<'_>) {
        let project = &service.project;
        let relatives = project.services.keys().filter(|name| project.share_code(name, service.name));
        for name in relatives.flat_map(|name| project.with_sidecars(name)) {
            let definition = project.definition(&name);
            if name != service.name && definition.has_containers() && definition.fetches_image(true) {
                self.tags.remove(&project.image_of(&name));
            }
        }
    }

    pub(super) fn replicas_of(&self, service: &str) -> Vec<Container> {
        self.containers
            .iter()
            .filter(|container| container.is_replica() && container.service() == service)
            .cloned()
            .collect()
    }

    /// `nodes` are those of the released service's namespace.
    pub(super) fn instances(&self, service: &Service<'_>, nodes: &[Node]) -> Vec<Instance> {
        let own = self.replicas_of(service.name);
        let kind = |container: &Container| match container.service() == service.name {
            true if container.compose_label("hook") == Some("pre_start") => Some(Kind::Hook),
            true if container.is_replica() && is_leftover(container, &own) => Some(Kind::Leftover),
            _ => container.is_replica().then_some(Kind::Replica),
        };
        let instance = |container| {
            let node = nodes.iter().find(|node| is_node_of(node, container));
            Some(self.instance(service, container, kind(container)?, node))
        };
        self.containers.iter().filter_map(instance).collect()
    }

    fn instance(
        &self,
        service: &Service<'_>,
        container: &Container,
        kind: Kind,
        node: Option<&Node>,
    ) -> Instance {
        let mut template = self.template(service, container);
        if let Some(node) = node {
            template.version = node.metadata.version().unwrap_or_default().parse().ok();
        }
        let created = container.created_at().and_then(|time| time.duration_since(UNIX_EPOCH).ok());

        Instance {
            name: container.name().to_owned(),
            service: container.service().to_owned(),
            kind,
            status: container.state.status.clone(),
            exit_code: container.state.exit_code,
            oom_killed: container.state.oom_killed,
            restarts: container.restart_count,
            restarts_always: container.host_config.restart_policy.is_permanent(),
            created_ms: created.unwrap_or_default().as_millis().try_into().unwrap_or(u64::MAX),
            stop_seconds: container.stop_timeout().as_secs(),
            hash: container.compose_label("config-hash").unwrap_or_default().to_owned(),
            has_node: node.is_some(),
            lacks_image: !self.images.contains_key(&container.image),
            template,
            ..Instance::default()
        }
    }

    pub(super) fn template(&self, service: &Service<'_>, container: &Container) -> Template {
        let path = |mount: &Mount| mount.destination.clone();
        let labels = Labels::parse(&container.config.labels, &[].into()).ok().flatten();
        let anonymous = service.project.anonymous_volumes(container);
        Template {
            version: self
                .images
                .get(&container.image)
                .and_then(|image| service.version_of(container, image).ok()),
            namespace: labels.map(|labels| labels.namespace),
            image: container.image.clone(),
            anonymous_volumes: anonymous.map(|mount| (path(mount), mount.name.clone())).collect(),
            writable: container.mounts.iter().filter(|mount| mount.is_writable_data()).map(path).collect(),
        }
    }
}
