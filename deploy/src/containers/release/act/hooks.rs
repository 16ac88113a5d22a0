//! Runs a service's hooks where Compose does not: `pre_start` while another replica runs, and `post_start` in restored containers.

use serde_json::{Value, json};

use super::judging::failure::Failure;
use crate::Result;
use crate::containers::container::Container;
use crate::containers::release::docker::service::{Service, names};
use crate::containers::release::project::definition::{Hook, assignments};
use crate::process::terminal::{say, warn};

/// Runs each hook in a separate container, with the volumes and networks of `target`, as Compose does.
pub(crate) async fn pre_start(service: &Service<'_>, target: &Container) -> Result<Option<Failure>> {
    let host = service.host;
    let name = format!("{}-{}-pre-start", service.project.name, service.name);
    for (index, hook) in service.definition.pre_start.iter().enumerate() {
        say(&format!("running pre_start[{index}]"));
        // That of a failed hook has stayed for its log.
        service.apply("rm", &service.hook_containers().await?).await?;
        let networks = target.network_settings.networks.keys().map(|network| (network.clone(), json!({})));
        host.create(&name, config(service, hook, target), networks.collect()).await?;

        let problem = match host.docker(&["start", &name]).await {
            Ok(_) => match host.docker(&["wait", &name]).await?.as_str() {
                "0" => None,
                code => Some(format!("exited with code {code}")),
            },
            Err(_) => Some("did not start".to_owned()),
        };
        if let Some(problem) = problem {
            let problem = format!("pre_start[{index}] {problem}");
            return Ok(Some(Failure {
                culprit: service.hook_containers().await?.pop(),
                ..Failure::new(problem)
            }));
        }
        host.docker(&["rm", "--volumes", &name]).await?;
    }
    Ok(None)
}

fn config(service: &Service<'_>, hook: &Hook, target: &Container) -> Value {
    let mut environment = service.definition.environment.clone();
    environment.extend(hook.environment.clone());
    json!({
        "Image": hook.image.as_ref().unwrap_or(&target.image),
        "Cmd": hook.command,
        "User": hook.user,
        "WorkingDir": hook.working_dir,
        "Env": assignments(&environment),
        "Labels": {
            "com.docker.compose.project": service.project.name,
            "com.docker.compose.service": service.name,
            "com.docker.compose.hook": "pre_start",
        },
        "HostConfig": {
            "Privileged": hook.privileged,
            "VolumesFrom": [target.id()],
            "NetworkMode": target.host_config.network_mode,
        },
    })
}

/// Starts containers without Compose, which would run `pre_start` hooks. Returns false if all were running.
pub(crate) async fn start(service: &Service<'_>, containers: &[Container]) -> Result<bool> {
    let stopped = Vec::from_iter(containers.iter().filter(|container| !container.is_active()).cloned());
    service.apply("start", &stopped).await?;
    if let Err(error) = post_start(service, &stopped).await {
        warn(&format!("a post_start hook has failed in {}: {}", names(&stopped), error.describe().0));
    }
    Ok(!stopped.is_empty())
}

/// The hooks are those of the current file, because the engine has no record of the old ones.
async fn post_start(service: &Service<'_>, containers: &[Container]) -> Result<()> {
    for container in containers {
        for hook in &service.definition.post_start {
            let config = json!({
                "Cmd": hook.command,
                "User": hook.user,
                "WorkingDir": hook.working_dir,
                "Env": assignments(&hook.environment),
                "Privileged": hook.privileged,
            });
            service.host.exec(container.id(), &config).await?;
        }
    }
    Ok(())
}
