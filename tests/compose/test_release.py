"""`kenger-release`, with a real engine."""

import os
import signal
import subprocess
from contextlib import contextmanager

import pytest
from launcher import eventually
from stack import APPS, PREFIX, SERVERS, docker, service

OVERLAP = {"deploy": {"update_config": {"order": "start-first"}}}
ROLLBACK = {"deploy": {"update_config": {"failure_action": "rollback"}}}


class Shop:
    """A service whose versions respond with their names."""

    def __init__(self, kenger, project):
        self.kenger = kenger
        self.project = project
        self.namespace = project.directory.name.removeprefix(f"{PREFIX}-")

    def edit(self, name, fault="", labels=None, **fields):
        labels = {"kenger.health": "/health", **(labels or {})}
        self.project.write(
            web=service("node", self.namespace, labels, environment={"NAME": name, "FAULT": fault}, **fields)
        )

    def start(self, replicas=1, **fields):
        """Starts v1 without a release, and returns its containers."""
        self.edit("v1", **fields)
        self.project.compose("up", "-d", f"--scale=web={replicas}")
        self.expect("v1", replicas)
        self.kenger.ctl("policy", "set", self.namespace, "--steps=50,100", "--step-time=2s", "--bake-time=4s")
        return self.project.ids()

    def expect(self, name, replicas=1):
        ids = self.project.ids()
        assert len(ids) == replicas
        self.kenger.expect(self.namespace, ids)
        self.kenger.await_response(self.namespace, name)
        eventually(lambda: not any("held" in node for node in self.kenger.nodes(self.namespace).values()))

    def release(self, *flags, code=0):
        return self.kenger.release(self.project, *flags, code=code)

    @contextmanager
    def interrupted(self, text, sent=signal.SIGKILL):
        """Runs the block once a release has printed the text, and then signals the release."""
        # A background job ignores SIGINT, and `nohup` SIGHUP. A shell cannot trap an ignored signal.
        command = ["env", "--default-signal", self.kenger.directory / "kenger-release", "web"]
        options = {"cwd": self.project.directory, "stdout": subprocess.PIPE, "text": True, "start_new_session": True}
        with subprocess.Popen(command, **options) as process:
            try:
                assert any(text in line for line in process.stdout)
                yield
            finally:
                os.killpg(process.pid, sent)
        assert process.returncode == (-sent if sent == signal.SIGKILL else 75)

    @contextmanager
    def without_failures(self):
        with self.kenger.load(self.namespace) as responses:
            yield
        assert {status for status, _ in responses} == {200}


@pytest.fixture
def shop(kenger, project):
    return Shop(kenger, project)


def test_ten_releases_of_three_replicas_fail_no_request(shop, project):
    shop.start(replicas=3)
    with shop.without_failures():
        for number in range(2, 12):
            shop.edit(f"v{number}")
            assert "done" in shop.release()
            shop.expect(f"v{number}", replicas=3)

        ids = project.ids()
        shop.release()
        project.compose("up", "-d", "--scale=web=3")
        assert project.ids() == ids


def test_broken_releases_leave_the_old_containers_and_explain_themselves(shop, project):
    ids = shop.start(replicas=2)
    with shop.without_failures():
        for fault, reason in [
            ("crash", "exited with code 3"),
            ("loopback", "refuses connections"),
            ("errors", "was rolled back"),
        ]:
            shop.edit("bad", fault, **ROLLBACK)
            output = shop.release("--start-timeout=30s", code=76)
            assert reason in output
            assert "starting bad" in output
            assert "file still names this version" in output
            assert project.ids() == ids
        assert "--again" in shop.release(code=73)

        for fields, reason in [({"networks": ["default"]}, "shares no network"), ({"command": "/no"}, "did not start")]:
            shop.edit("v2", **fields, **ROLLBACK)
            assert reason in shop.release(code=76)
    assert project.ids() == ids


def test_a_rollback_restores_the_containers_and_no_volume_is_removed(shop, project):
    volumes = [f"{APPS}:/apps:ro", "data:/data", "/anonymous"]
    shop.start(replicas=2, volumes=volumes)
    names = docker("inspect", "--format={{range .Mounts}}{{.Name}} {{end}}", *project.ids()).split()
    project.compose("exec", "-T", "web", "touch", "/data/kept")
    assert "no release" in shop.release("--rollback", code=66)

    with shop.without_failures():
        shop.edit("v2", **OVERLAP)
        assert "do not get /anonymous" in shop.release("--now")
        shop.edit("bad", image=f"{PREFIX}-missing", pull_policy="never")
        shop.release(code=76)
        offer = shop.release("--rollback")
        shop.expect("v2", replicas=2)

        shop.release("--rollback", "--version", offer.split("--version ")[1].split()[0])
        shop.expect("v1", replicas=2)
        ids = project.ids()
        shop.release("--rollback")
        shop.edit("v1", volumes=volumes)
        project.compose("up", "-d", "--scale=web=2")

    assert project.ids() == ids
    project.compose("exec", "-T", "web", "sh", "-ec", "test -e /data/kept; curl -sS http://web:8000/")
    assert docker("inspect", "--format={{len .NetworkSettings.Networks}}", *ids).split() == ["2", "2"]
    project.compose("down")
    assert len(docker("volume", "rm", *set(names)).split()) == 3


def test_interrupted_releases_can_be_finished_or_undone(shop, kenger):
    shop.start(replicas=2)
    with shop.without_failures():
        shop.edit("v2")
        for text, sent in [("starting", signal.SIGKILL), ("step", signal.SIGINT), ("draining", signal.SIGHUP)]:
            with shop.interrupted(text, sent):
                pass
        shop.release()
        shop.expect("v2", replicas=2)

        kenger.ctl("policy", "set", shop.namespace, "--step-time=1h")
        shop.edit("v3")
        with shop.interrupted("running"):
            assert "another release" in shop.release(code=73)
        for _ in range(2):
            shop.release("--rollback")
            shop.expect("v2", replicas=2)


def test_the_last_working_containers_are_never_removed(shop, kenger, project):
    old = shop.start()
    kenger.ctl("policy", "set", shop.namespace, "--step-time=1h")
    shop.edit("v2")
    with shop.interrupted("running"):
        pass
    kenger.ctl("rollout", "abort", shop.namespace)
    docker("kill", *old)
    kenger.expect(shop.namespace, project.ids() - old)

    assert "no other container serves" in shop.release(code=76)
    assert len(project.ids()) == 2


def test_unsuitable_services_are_rejected_before_anything_changes(shop, project):
    ids = shop.start(labels={"kenger.version": "one"})
    for fields, code, message in [
        ({"container_name": "shop", **OVERLAP}, 64, "container_name"),
        ({"ports": ["127.0.0.1:8000:8000"], **OVERLAP}, 64, "fixed host port 8000"),
        ({"labels": {"kenger.rout": "a.test"}}, 64, "kenger.rout"),
        ({"labels": {"kenger.ns": "other"}}, 73, "cannot move"),
        ({"labels": {"kenger.version": "one"}}, 73, "change the label kenger.version"),
    ]:
        shop.edit("v2", **fields)
        assert message in shop.release(code=code)
        assert project.ids() == ids


def test_a_plain_up_serves_a_new_version_and_one_that_has_lost(shop, project):
    for name, flags in [("v1", []), ("v2", ["--now"])]:
        shop.edit(name)
        shop.release(*flags)
        shop.expect(name)

    for name in ["v3", "v1"]:
        shop.edit(name)
        project.compose("up", "-d")
        shop.expect(name)


def test_a_rollout_waits_for_the_other_machines(shop, kenger, project):
    [old] = shop.start()
    version = kenger.nodes(shop.namespace)[old]["metadata"]["version"]
    address = docker("inspect", f'--format={{{{(index .NetworkSettings.Networks "{PREFIX}").IPAddress}}}}', old)
    other = [shop.namespace, f"{address}:8000"]
    kenger.ctl("node", "register", *other, "--static", "-m", f"agent=other,version={version}")

    shop.edit("v2")
    assert f"paused until you run this command on {address}" in shop.release()
    assert len(project.ids()) == 2

    kenger.ctl("node", "deregister", *other)
    with shop.without_failures():
        shop.release()
    shop.expect("v2")


def test_a_changed_network_stops_no_container(shop, project):
    ids = shop.start()
    project.sections["networks"]["default"] = {"internal": True}
    (project.directory / "Dockerfile").write_text(f"FROM {SERVERS}")

    with shop.without_failures():
        for fields in [{}, {"build": ".", "image": f"{PREFIX}-unbuilt", "pull_policy": "build"}]:
            shop.edit("v2", **fields)
            assert "would stop" in shop.release(code=73)
    assert project.ids() == ids


def test_all_replicas_get_the_image_of_one_build(shop, project, monkeypatch):
    shop.start(replicas=2)
    monkeypatch.setenv("DOCKER_BUILDKIT", "0")
    (project.directory / "Dockerfile").write_text(f"FROM {SERVERS}\nLABEL built=yes")
    image = f"{PREFIX}-built"

    shop.edit("v2", build={"context": ".", "no_cache": True}, image=image, pull_policy="build")
    shop.release("--now")
    shop.expect("v2", replicas=2)
    docker("rmi", "--force", image)


def test_no_container_is_restored_without_what_compose_adds(shop, project):
    project.sections["configs"] = {"settings": {"content": "private"}}
    project.sections["secrets"] = {"copied": {"environment": "PATH"}, "mounted": {"file": f"{APPS}/index.php"}}
    shop.start(configs=["settings"])
    shop.edit("v2", configs=["settings"])
    shop.release("--now")

    for fields, lack in [
        ({"configs": ["settings"]}, "config settings"),
        ({"secrets": ["mounted", "copied"]}, "secret copied"),
        ({"post_start": [{"command": "true"}]}, "post_start hook"),
    ]:
        shop.edit("v2", **fields)
        assert f"would lack the {lack}" in shop.release("--rollback", code=73)

    shop.edit("v1", configs=["settings"])
    shop.release("--now")
    shop.expect("v1")
    assert project.compose("exec", "-T", "web", "cat", "/settings") == "private"


def test_stopped_old_containers_are_not_started(shop, kenger, project):
    fields = {
        "command": ["sh", "-c", "echo $$NAME >> /data/starts; exec node /apps/server.js"],
        "volumes": [f"{APPS}:/apps:ro", "data:/data"],
        **OVERLAP,
    }
    shop.start(**fields)
    project.compose("stop")
    kenger.expect(shop.namespace, set())

    shop.edit("v2", **fields, post_start=[{"command": "true"}])
    assert "would also start the old container" in shop.release(code=73)
    shop.edit("v2", **fields)
    assert "unchanged" not in shop.release()
    shop.expect("v2")
    assert project.compose("exec", "-T", "web", "cat", "/data/starts").split() == ["v1", "v2"]


def test_a_label_allows_replay_and_other_pages_are_only_suggested(shop, kenger):
    labels = {"kenger.replay": "/posts/*"}
    shop.start(labels=labels)
    for path in ["/posts/1", "/about"] * 2:
        assert kenger.request(shop.namespace, path=path) == (200, "v1")

    shop.edit("v2", "/posts/1", labels)
    assert "GET /posts/*" in shop.release(code=76)
    shop.edit("v3", "/about", labels)
    assert "--check /about" in shop.release()


def test_a_rollback_does_not_pass_for_undoing_a_plain_up(shop, project):
    shop.start()
    shop.edit("v2")
    shop.release("--now")
    shop.edit("bad", container_name="shop", **OVERLAP)
    shop.release(code=64)

    shop.edit("v3")
    project.compose("up", "-d")
    shop.expect("v3")
    assert "do not come from the last release" in shop.release("--rollback", code=73)


def test_a_release_starts_missing_dependencies_and_recreates_no_server(shop, project):
    other = {"image": SERVERS, "command": "sleep 600", "stop_signal": "SIGKILL"}
    needs = {name: {"condition": "service_started"} for name in ["db", "off"]}
    needs["migrate"] = {"condition": "service_completed_successfully"}
    web = service("node", shop.namespace, depends_on=needs)
    database = other | {"image": f"{PREFIX}-database"}
    docker("tag", SERVERS, database["image"])
    services = {"web": web, "migrate": other | {"command": "true"}, "off": other | {"scale": 0}}
    project.write(db=database, **services)
    assert "running db\nrunning migrate" in shop.release()
    ids = project.ids()
    assert len(ids) == 3

    project.compose("stop", "db")
    project.write(db=database | {"command": "sleep 601"}, **services)
    assert "running db" in shop.release()
    assert project.ids() == ids
    docker("rmi", database["image"])


def test_a_broken_version_does_not_replace_a_rollout(shop, kenger, project):
    shop.start()
    kenger.ctl("policy", "set", shop.namespace, "--step-time=1h")
    shop.edit("v2")
    with shop.interrupted("running"):
        ids = project.ids()

    shop.edit("bad", "crash")
    assert "--replace" in shop.release(code=73)
    shop.release("--replace", code=76)
    assert project.ids() == ids
    assert "aborted" not in kenger.ctl("rollout", "status", shop.namespace)

    kenger.ctl("policy", "set", shop.namespace, "--step-time=2s")
    shop.edit("v3")
    with shop.without_failures():
        shop.release("--replace")
    shop.expect("v3")


def test_a_release_says_what_it_has_not_achieved(shop, kenger):
    shop.edit("v1")
    assert "has not got" not in shop.release()
    assert "nothing has changed" in shop.release()

    kenger.ctl("route", "set", "taken.test", "--redirect=https://other.test")
    shop.edit("v1", labels={"kenger.route": "taken.test"})
    assert "has not got the route taken.test" in shop.release()
