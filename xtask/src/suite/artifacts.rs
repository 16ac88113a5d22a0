//! The steps that build images and packages, and that install them in containers.

use std::process::Command;

use super::rust_tests::{self, Test};
use super::{Done, Options, Outcome, Schedule, Suite, lints, machine};
use crate::docker::{self, CurrentEngine, OwnEngine};
use crate::{tools, upgrade};

/// The image that the Docker test starts.
const TEST_IMAGE: &str = "KENGER_TEST_IMAGE";
/// The image with nginx, PHP, Node and Redis.
const SERVERS_IMAGE: &str = "KENGER_TEST_SERVERS_IMAGE";
/// A `DOCKER_CONFIG` with a current Compose.
const DOCKER_CONFIG: &str = "KENGER_TEST_DOCKER_CONFIG";
const DJANGO_IMAGE: &str = "KENGER_TEST_DJANGO_IMAGE";
/// The program of an older Compose.
const OLD_COMPOSE: &str = "KENGER_TEST_OLD_COMPOSE";
const COMPOSE_2_38: &str = "KENGER_TEST_COMPOSE_2_38";
/// `kenger` of release 0.8.
const BIN_0_8: &str = "KENGER_TEST_BIN_0_8";
/// `kenger` of release 0.9.
const BIN_0_9: &str = "KENGER_TEST_BIN_0_9";
/// `kenger` of release 0.10.
const BIN_0_10: &str = "KENGER_TEST_BIN_0_10";
/// `kenger` of release 0.11.
const BIN_0_11: &str = "KENGER_TEST_BIN_0_11";
/// `kenger` of release 0.12.
const BIN_0_12: &str = "KENGER_TEST_BIN_0_12";
/// The image with systemd, in which the package is installed.
const MACHINE_IMAGE: &str = "KENGER_TEST_MACHINE_IMAGE";
/// The same with PostgreSQL.
const POSTGRESQL_IMAGE: &str = "KENGER_TEST_POSTGRESQL_IMAGE";
/// The same with Celery, SSH and cron.
const CELERY_IMAGE: &str = "KENGER_TEST_CELERY_IMAGE";
const TEST_GITEA: &str = "KENGER_TEST_GITEA";
/// The Debian package of the debug build.
const TEST_DEB: &str = "KENGER_TEST_DEB";
/// The same with a higher revision, to upgrade to.
const TEST_DEB_NEXT: &str = "KENGER_TEST_DEB_NEXT";

impl Suite {
    pub(super) fn packages_and_containers(&mut self, options: &Options, tests: &[Test]) {
        let has_packages = self.build_artifact("package", TEST_DEB, &["dist", "--built", "--revision", "1"])
            && self.build_artifact("next package", TEST_DEB_NEXT, &["dist", "--built", "--revision", "2"]);
        if has_packages {
            self.check_pytest("package contents", &[]);
        }

        // An engine that the step starts runs until this function returns.
        let mut engine = None;
        self.step("docker", |suite| suite.docker_engine(options).map(|own| engine = Some(own)).into());
        if engine.is_none() && self.selection.has("docker") {
            return;
        }

        if self.build_artifact("docker image", TEST_IMAGE, &["image", "--built"]) {
            self.step("containers", |suite| {
                suite.run_tests(rust_tests::named(tests, rust_tests::CONTAINERS))
            });
        }
        self.labelled_containers();

        let has_image = self.step("docker image with systemd", |suite| {
            docker::machine_image(&suite.target).map(|name| suite.export(MACHINE_IMAGE, name)).into()
        }) && self.step("docker image with Celery", |suite| {
            docker::celery_image(&suite.target).map(|name| suite.export(CELERY_IMAGE, name)).into()
        });
        if has_image && has_packages {
            self.check_pytest("docker machines", &["--numprocesses=2"]);
            self.check_pytest("accelerated year", &[]);
            self.real_applications();
            self.with_release("applications of the latest release", upgrade::LATEST_RELEASE, |suite| {
                suite.upgraded_applications().unwrap_or_else(Done::from)
            });
        }
    }

    fn upgraded_applications(&self) -> Result<Done, Outcome> {
        let mut pytest = self.pytest(&self.current_step, &[])?;
        for (variable, commit) in [
            (BIN_0_10, upgrade::RELEASE_0_10),
            (BIN_0_11, upgrade::RELEASE_0_11),
            (BIN_0_12, upgrade::RELEASE_0_12),
        ] {
            pytest.env(variable, upgrade::build(&self.root, commit).map_err(Outcome::Failed)?);
        }
        Ok(self.run(&mut pytest))
    }

    fn real_applications(&mut self) {
        self.step("gitea", |suite| {
            let program = lints::downloaded("Gitea", || tools::gitea(&suite.target));
            program.map(|program| suite.export(TEST_GITEA, program)).into()
        });
        let has_image = self.step("docker image with PostgreSQL", |suite| {
            docker::postgresql_image(&suite.target).map(|name| suite.export(POSTGRESQL_IMAGE, name)).into()
        });
        if has_image {
            self.check_pytest("real applications", &["--numprocesses=3"]);
        }
    }

    /// Runs a task of xtask, and exports the last line of its output as `variable`. Returns false if it failed.
    fn build_artifact(&mut self, name: &str, variable: &'static str, task: &[&str]) -> bool {
        let step = self.background(name, Schedule::NORMAL, Ok(self.built("xtask", task)));
        self.join(step).map(|artifact| self.export(variable, artifact)).is_some() || !self.selection.has(name)
    }

    fn labelled_containers(&mut self) {
        let has_compose = self.step("current compose", |suite| {
            let program = lints::downloaded("Compose", || tools::docker_compose(&suite.target));
            let config = program.and_then(|program| {
                docker::config_with_compose(&suite.target, &program).map_err(Outcome::Failed)
            });
            config.map(|config| suite.export(DOCKER_CONFIG, config)).into()
        });
        if has_compose {
            self.check_pytest("releases on an engine", &["--numprocesses=2"]);
        }

        let has_image = self.step("docker image with servers", |suite| {
            docker::servers_image(&suite.target).map(|name| suite.export(SERVERS_IMAGE, name)).into()
        });
        if has_compose && has_image {
            self.check_pytest("labelled containers", &[]);
            self.check_pytest("releases of containers", &[]);
            self.check_pytest("docker tutorials", &[]);
            self.step("stateful containers", |suite| suite.stateful_containers().unwrap_or_else(Done::from));
            for name in ["scope of releases", "plans and verdicts"] {
                self.step(name, |suite| suite.on_current_engine(name).unwrap_or_else(Done::from));
            }
            self.with_release("docker servers", upgrade::LATEST_RELEASE, |suite| {
                suite.docker_servers().unwrap_or_else(Done::from)
            });
        }
    }

    fn stateful_containers(&self) -> Result<Done, Outcome> {
        let mut pytest = self.pytest("stateful containers", &["--numprocesses=2"])?;
        let django = docker::django_image(&self.target).map_err(Outcome::Failed)?;
        self.with_current_engine(pytest.env(DJANGO_IMAGE, &django), &[&django])
    }

    fn on_current_engine(&self, step: &str) -> Result<Done, Outcome> {
        self.with_current_engine(&self.pytest(step, &["--numprocesses=2"])?, &[])
    }

    fn docker_servers(&self) -> Result<Done, Outcome> {
        self.require(machine::SERVER_TOOLS)?;
        let compose = lints::downloaded("Compose", || tools::old_docker_compose(&self.target))?;

        let mut pytest = self.pytest("docker servers", &[])?;
        pytest.env(COMPOSE_2_38, lints::downloaded("Compose", || tools::docker_compose_2_38(&self.target))?);
        for (variable, commit) in [
            (BIN_0_8, upgrade::RELEASE_0_8),
            (BIN_0_9, upgrade::RELEASE_0_9),
            (BIN_0_10, upgrade::RELEASE_0_10),
            (BIN_0_11, upgrade::RELEASE_0_11),
            (BIN_0_12, upgrade::RELEASE_0_12),
        ] {
            pytest.env(variable, upgrade::build(&self.root, commit).map_err(Outcome::Failed)?);
        }
        self.with_current_engine(pytest.env(OLD_COMPOSE, compose), &[])
    }

    /// The engine gets Kenger's image, that with the servers, and `more_images`.
    fn with_current_engine(&self, pytest: &Command, more_images: &[&str]) -> Result<Done, Outcome> {
        self.require(machine::CURRENT_ENGINE)?;
        let compose = lints::downloaded("Compose", || tools::docker_compose(&self.target))?;
        let servers = docker::servers_image(&self.target).map_err(Outcome::Failed)?;

        let images = [&[docker::IMAGE, &servers], more_images].concat();
        let engine = CurrentEngine::start(&self.target, &compose, &images).map_err(Outcome::Failed)?;
        Ok(self.run(&mut engine.enter(pytest)))
    }

    /// Makes sure that a Docker engine runs. Returns the engine if it had to be started.
    fn docker_engine(&self, options: &Options) -> Result<Option<OwnEngine>, Outcome> {
        if options.no_docker {
            return Err(Outcome::Skipped("left out by --no-docker".to_owned()));
        }
        if !nix::unistd::geteuid().is_root() {
            return Err(Outcome::Skipped("base images are made by debootstrap, which needs root".to_owned()));
        }

        self.require(machine::DOCKER_TOOLS)?;
        if docker::engine_answers() {
            return Ok(None);
        }
        self.require(machine::DOCKER_ENGINE)?;
        OwnEngine::start(&self.target.join("suite/dockerd.log")).map(Some).map_err(Outcome::Failed)
    }
}
