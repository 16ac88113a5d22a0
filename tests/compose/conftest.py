import os
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
import scenarios
from notes import Notes
from stack import IMAGE, OTHER_IMAGE, SERVERS, Kenger, Project, docker


@pytest.fixture(autouse=True)
def recorded_snapshots(request):
    yield
    scenarios.save(request.node.name)


@pytest.fixture(scope="session")
def current_compose():
    """Makes `docker compose` a current release."""
    config = os.environ.get("KENGER_TEST_DOCKER_CONFIG")
    if not (IMAGE and config):
        pytest.skip("needs an engine and images: cargo xtask test NAME")
    os.environ["DOCKER_CONFIG"] = config
    if SERVERS:
        docker("tag", SERVERS, OTHER_IMAGE)


@pytest.fixture(scope="session")
def containerd_store(current_compose):
    if "io.containerd.snapshotter" not in docker("info", "--format={{.DriverStatus}}"):
        pytest.skip("needs the containerd image store: cargo xtask test --step stateful-containers")


def use_compose(version, variable, directory, monkeypatch):
    program = os.environ.get(variable)
    if not program:
        pytest.skip(f"needs Compose {version}: cargo xtask test --step docker-servers")
    plugins = directory / "cli-plugins"
    plugins.mkdir()
    (plugins / "docker-compose").symlink_to(program)
    for buildx in Path(os.environ["DOCKER_CONFIG"]).glob("cli-plugins/docker-buildx"):
        (plugins / buildx.name).symlink_to(buildx)
    monkeypatch.setenv("DOCKER_CONFIG", str(directory))
    assert version in docker("compose", "version")


@pytest.fixture
def old_compose(current_compose, tmp_path, monkeypatch):
    """Makes `docker compose` the release of Debian 13."""
    use_compose("2.26", "KENGER_TEST_OLD_COMPOSE", tmp_path, monkeypatch)


@pytest.fixture
def compose_2_38(current_compose, tmp_path, monkeypatch):
    """Its dry run builds images."""
    use_compose("2.38", "KENGER_TEST_COMPOSE_2_38", tmp_path, monkeypatch)


@pytest.fixture(scope="module")
def kenger(current_compose, tmp_path_factory):
    with closing(Kenger(tmp_path_factory.mktemp("kenger"))) as kenger:
        kenger.start()
        yield kenger


@pytest.fixture
def project(kenger, tmp_path):
    with closing(Project(tmp_path, tmp_path.name.replace("_", "")[4:20])) as project:
        yield project
        print(kenger.compose("logs", "--tail=20", "agent", "gateway"))


@pytest.fixture
def start(kenger, tmp_path):
    """Returns a function that starts v1 of a layout. Its further arguments are sections of the Compose file."""
    with ExitStack() as stack:

        def start(layout, *, writes=True, **sections):
            notes = stack.enter_context(closing(Notes(kenger, tmp_path, layout)))
            for name, entries in sections.items():
                notes.sections.setdefault(name, {}).update(entries)
            notes.start(writes=writes)
            return notes

        yield start
