//! Builds Kenger's image on machines that cannot pull images. The base images are made from Debian's packages and this
//! machine's Rust toolchain, and passed to the unchanged Dockerfile as build arguments.

mod base;
mod built;
mod current_engine;
mod engine;
mod own_engine;

use std::path::{Path, PathBuf};

pub(crate) use current_engine::CurrentEngine;
use engine::Engine;
pub(crate) use engine::engine_answers;
pub(crate) use own_engine::OwnEngine;

/// The name of the image that the tests start.
pub(crate) const IMAGE: &str = "kenger-test/kenger:latest";

/// Builds the image from the repository's Dockerfile and returns its name. `takes_built` installs the program of the debug
/// build, if it runs in the image.
pub(crate) fn build_image(root: &Path, target: &Path, takes_built: bool) -> Result<String, String> {
    let cache = cache(target)?;
    let engine = Engine;
    let runtime = base::runtime(&engine, &cache)?;
    if takes_built {
        let stage = built::stage(&engine, root, target, &runtime)?;
        engine.build(root, IMAGE, &[("BUILD_IMAGE", &stage), ("RUNTIME_IMAGE", &runtime)])?;
        match engine.try_program(IMAGE) {
            Ok(()) => return Ok(IMAGE.to_owned()),
            // This machine's C library may be newer than the image's.
            Err(why) => {
                println!("the built program does not run in the image, so it is compiled there: {why}");
            }
        }
    }
    let builder = base::builder(&engine, root, &cache)?;
    let arguments = [("BUILD_IMAGE", builder.as_str()), ("RUNTIME_IMAGE", &runtime), ("PROFILE", "dev")];
    engine.build(root, IMAGE, &arguments)?;
    Ok(IMAGE.to_owned())
}

/// Returns a base for both stages of the Dockerfile, if the context has a program that is already compiled.
pub(crate) fn release_base(target: &Path) -> Result<String, String> {
    base::with_certificates(&Engine, &cache(target)?)
}

/// Returns the image in which `tests/machines` installs the package.
pub(crate) fn machine_image(target: &Path) -> Result<String, String> {
    base::machine(&Engine, &cache(target)?)
}

/// Returns the image in which `tests/machines` runs real applications.
pub(crate) fn postgresql_image(target: &Path) -> Result<String, String> {
    base::with_postgresql(&Engine, &cache(target)?)
}

/// Returns the image in which `tests/machines` runs workers.
pub(crate) fn celery_image(target: &Path) -> Result<String, String> {
    base::with_celery(&Engine, &cache(target)?)
}

/// Returns the image of the services in `tests/compose`.
pub(crate) fn servers_image(target: &Path) -> Result<String, String> {
    base::with_servers(&Engine, &cache(target)?)
}

/// Returns the image of the Django project in `tests/compose`.
pub(crate) fn django_image(target: &Path) -> Result<String, String> {
    base::with_django(&Engine, &cache(target)?)
}

/// Returns a directory for `DOCKER_CONFIG` with which `docker compose` runs this program.
pub(crate) fn config_with_compose(target: &Path, program: &Path) -> Result<PathBuf, String> {
    let config = cache(target)?.join("config");
    let plugins = config.join("cli-plugins");
    let copied = std::fs::create_dir_all(&plugins)
        .and_then(|()| std::fs::copy(program, plugins.join("docker-compose")));
    copied.map_err(|error| format!("{}: {error}", plugins.display()))?;
    Ok(config)
}

fn cache(target: &Path) -> Result<PathBuf, String> {
    let cache = target.join("docker");
    std::fs::create_dir_all(&cache).map_err(|error| format!("{}: {error}", cache.display()))?;
    Ok(cache)
}
