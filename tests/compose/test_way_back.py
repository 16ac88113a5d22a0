"""What `kenger-release` restores, and what it leaves behind."""

import json
import os
import re
import signal

import pytest
from launcher import eventually
from notes import CODE, NAMED, SERVE, SLEEPER, WORKER, alone, behind_nginx, with_database, with_job
from stack import SERVERS, docker

pytestmark = pytest.mark.usefixtures("containerd_store")

OVERLAP = {"deploy": {"update_config": {"order": "start-first"}}}
UNUSUAL = {
    "entrypoint": [""],
    "user": "0:0",
    "group_add": ["44"],
    "working_dir": "/tmp",
    "hostname": "shop",
    "domainname": "example.test",
    "extra_hosts": ["legacy:192.0.2.9"],
    "dns_search": ["example.test"],
    "expose": ["9000/udp"],
    "ports": ["127.0.0.1::8000"],
    "cap_drop": ["NET_RAW"],
    "security_opt": ["no-new-privileges:true"],
    "read_only": True,
    "tmpfs": ["/tmp:size=1m"],
    "shm_size": "32m",
    "ulimits": {"nofile": {"soft": 1000, "hard": 2000}},
    "sysctls": {"net.core.somaxconn": 512},
    "mem_limit": "512m",
    "tty": True,
    "stdin_open": True,
    "restart": "on-failure:1",
    "stop_grace_period": "12s",
    "logging": {"driver": "json-file", "options": {"max-size": "1m"}},
    "healthcheck": {"test": "true", "interval": "1s"},
    "volumes": [CODE, {"type": "volume", "target": "/data", "volume": {"nocopy": True}}],
    "networks": {
        "default": {"aliases": ["legacy-shop"], "ipv4_address": "198.51.100.99", "mac_address": "02:00:00:00:00:01"},
        "kenger": {},
    },
}


def configuration(notes, service):
    """Leaves out what names one container, and what a record changes on purpose."""
    [container] = json.loads(docker("inspect", *notes.ids(service)))
    text = json.dumps(container).replace(container["Id"][:12], "ID")
    for host in notes.ids("web"):
        text = text.replace(docker("inspect", "--format={{.Id}}", host), "WEB")
    container = json.loads(text)

    config = container["Config"]
    del config["Image"]
    config["Entrypoint"] = config["Entrypoint"] or []
    for label in ["kenger.version", "com.docker.compose.replace"]:
        config["Labels"].pop(label, None)
    # An anonymous volume is now named.
    for mount in container["HostConfig"].setdefault("Mounts", []):
        mount.pop("Source", None)

    networks = container["NetworkSettings"]["Networks"]
    networks = {name: (endpoint["IPAMConfig"], set(endpoint["DNSNames"] or [])) for name, endpoint in networks.items()}
    mounts = sorted(container["Mounts"], key=lambda mount: mount["Destination"])
    return container["Name"], container["Image"], config, container["HostConfig"], mounts, networks


def test_restored_containers_have_the_configuration_of_the_originals(start, tmp_path):
    image = "kenger-test-entrypoint"
    docker("build", f"--tag={image}", "-", input=f'FROM {SERVERS}\nENTRYPOINT ["false"]')

    def layout(web):
        other = WORKER | {"environment": web["environment"], "image": image, "entrypoint": [""]}
        return {
            "web": web | UNUSUAL | {"image": image},
            "sidecar": other | {"network_mode": "service:web", "pid": "service:web"},
            "worker": other | {"network_mode": "host", "uts": "host"},
        }

    notes = start(layout, networks={"default": {"ipam": {"config": [{"subnet": "198.51.100.0/24"}]}}})
    services = ["web", "sidecar", "worker"]
    originals = [configuration(notes, service) for service in services]
    notes.edit("v2")
    notes.release()
    assert "does not go back" not in notes.release("--rollback")

    for service, original in zip(services, originals, strict=True):
        assert configuration(notes, service) == original
        assert notes.inspect(".State.Status", service) == "running"
    assert "02:00:00:00:00:01" in notes.inspect("json .NetworkSettings.Networks")
    docker("rmi", "--force", image)


def test_a_server_returns_without_the_pid_file_of_its_saved_container(start):
    notes = start(alone(build=".", command=["sh", "-ec", f"set -C; echo $$$$ > /server.pid; exec {SERVE}"]))
    notes.declare_rollback()
    notes.edit("bad", "crash")
    with notes.visited():
        assert "saving the files" in notes.release(code=76)
    assert notes.kenger.request(notes.namespace) == (200, "v1")
    assert (notes.lost(), notes.failures) == (set(), [])


def test_a_saved_container_that_has_noted_its_installation_keeps_it(start):
    install = "{ cp /apps/notes.js /installed.js; echo installed | tee -a /etc/issue /install.lock; }"
    script = f"grep -q installed /etc/issue || {install}; set -C; echo $$$$ > /server.pid; exec node /installed.js"
    notes = start(alone(build=".", command=["sh", "-ec", script]))
    notes.declare_rollback()
    notes.edit("bad", "crash")
    assert "saving the files" in notes.release(code=76)
    assert notes.kenger.request(notes.namespace) == (200, "v1")
    assert notes.compose("exec", "-T", "web", "cat", "/install.lock") == "installed"


@pytest.mark.parametrize(
    ("mount", "fields"),
    [
        ("rescued:/data", {}),
        ({"type": "volume", "source": "rescued", "target": "/data", "volume": {"nocopy": True}}, OVERLAP),
    ],
    ids=["stop-first", "start-first"],
)
def test_an_anonymous_volume_that_the_file_has_adopted_returns(start, mount, fields):
    notes = start(alone("/data"))
    name = notes.inspect("range .Mounts}}{{.Name}}{{end")
    notes.sections["volumes"]["rescued"] = {"name": name, "external": True}
    notes.layout = alone(mount, **fields)
    notes.declare_rollback()

    # The first failure restores a container whose volume was anonymous.
    for version, fault, code in [("bad", "crash", 76), ("v2", "", 0), ("bad", "crash", 76), ("v3", "", 0)]:
        notes.edit(version, fault)
        assert "do not get /data" not in notes.release("--now", code=code)
        assert notes.lost() == set()
    notes.release("--rollback")
    assert (notes.kenger.request(notes.namespace), notes.lost()) == ((200, "v2"), set())


def test_no_image_keeps_a_secret_that_a_rollback_cannot_use(start):
    def images():
        return set(docker("images", "--all", "--quiet", "--no-trunc").split())

    notes = start(alone(configs=["key"]), configs={"key": {"content": "old"}})
    notes.sections["configs"]["key"]["content"] = "new"
    notes.declare_rollback()
    notes.edit("bad", "crash")
    notes.release(code=76)
    assert notes.compose("exec", "-T", "web", "cat", "/key") == "old"
    saved = notes.inspect(".Image")
    assert saved in images()

    notes.edit("v2")
    notes.release()
    assert saved not in images()
    name = f"{notes.directory.name}.web"
    assert docker("images", "--quiet", f"localhost/kenger-previous:{name}") == ""


def test_a_version_that_a_rollback_has_undone_needs_again(start):
    notes = start(alone())
    for name in ["v2", "v1", "v2"]:
        notes.edit(name)
        notes.release()
    assert "undo your edit" in notes.release("--rollback")
    notes.edit("v1")
    again = notes.release("--rollback")
    assert "undo your edit" not in again
    assert "rolling back" not in again
    assert "goes no further back" in again

    notes.edit("v2")
    assert "add --again" in notes.release(code=73)
    assert notes.kenger.request(notes.namespace) == (200, "v1")
    notes.release("--again")
    assert notes.kenger.request(notes.namespace) == (200, "v2")


def test_a_rollback_warns_of_an_edit_that_remains_in_a_worker(start):
    def layout(web):
        name = web["environment"].pop("WORKER", web["environment"]["NAME"])
        return alone()(web) | {"worker": WORKER | {"environment": {"NAME": name}}}

    notes = start(layout)
    notes.edit("v2")
    notes.release("--now")

    notes.edit("v1", WORKER="v2")
    assert "undo your edit" in notes.release("--rollback")
    assert notes.compose("exec", "-T", "worker", "printenv", "NAME") == "v1"


def test_a_version_that_has_failed_to_start_needs_no_again(start):
    notes = start(alone(command=["sh", "-ec", f"test ! -e /data/$$NAME; exec {SERVE}"]))
    notes.compose("exec", "-T", "web", "touch", "/data/v2")
    notes.declare_rollback()
    notes.edit("v2")
    notes.release(code=76)
    notes.compose("exec", "-T", "web", "rm", "/data/v2")
    notes.release()


def test_the_hold_timeout_of_the_operator_returns(start, kenger):
    notes = start(behind_nginx(alone(), restart=True))
    front = f"{notes.namespace}-front"
    kenger.ctl("policy", "set", notes.namespace, "--hold-timeout=3s")
    notes.edit("v2")
    with notes.visited():
        notes.release()
    assert (notes.hold_timeout(), notes.hold_timeout(front), notes.failures) == ("3s", None, [])

    # Its container is killed, so that nothing can clean up.
    notes.edit("v3", LATE="yes")
    with notes.spawn("starting") as process:
        notes.await_log("waiting")
        docker("kill", docker("ps", "--quiet", f"--filter=name={kenger.directory.name}-release"))
        os.killpg(process.pid, signal.SIGKILL)
    assert None is not notes.hold_timeout() != "3s"
    kenger.ctl("policy", "set", front, "--hold-timeout=1h")
    notes.let_listen()
    notes.release()
    assert (notes.hold_timeout(), notes.hold_timeout(front)) == ("3s", "1h")


def test_the_last_of_two_releases_restores_the_hold_timeout_of_their_proxy(start, kenger):
    def layout(web):
        services = behind_nginx(alone(), restart=True)(web)
        labels = {"kenger.ns": f"{web['labels']['kenger.ns']}-api", "kenger.port": 8000}
        services["api"] = services["web"] | {"labels": labels, "volumes": [CODE]}
        services["front"]["depends_on"]["api"] = {"condition": "service_started"}
        return services

    notes = start(layout)
    front = f"{notes.namespace}-front"
    kenger.ctl("policy", "set", front, "--hold-timeout=3s")
    notes.edit("v2", LATE="yes")

    release = ["starting", "--start-timeout=5m"]
    with notes.spawn(*release, service="api") as first, notes.spawn(*release) as second:
        notes.let_listen("api")
        assert first.wait() == 0
        assert notes.hold_timeout(front) not in [None, "3s"]
        notes.let_listen("web")
        print(second.stdout.read())
    assert second.returncode == 0
    assert [notes.hold_timeout(name) for name in [front, notes.namespace, f"{notes.namespace}-api"]] == [
        "3s",
        None,
        None,
    ]


def test_a_late_version_serves_without_a_second_command(start):
    notes = start(with_job(with_database()))
    notes.edit("v2")
    notes.release()
    notes.edit("v3", LATE="yes")
    assert "keeps running, because it may be migrating" in notes.release("--start-timeout=2s", code=75)
    assert notes.hold_timeout() is None

    notes.let_listen()
    notes.expect("v3")
    notes.visit("POST")
    assert notes.failures == []
    assert notes.compose("exec", "-T", "worker", "printenv", "NAME") == "v3"


def test_the_way_forward_is_named_if_the_old_version_does_not_start_either(start):
    script = f"test $$NAME != v1 -o ! -e /data/migrated; test $$NAME = v1 || touch /data/migrated; exec {SERVE}"
    notes = start(alone(command=["sh", "-ec", script]))
    notes.declare_rollback()
    notes.edit("v2", "crash")
    assert "Go forward" in notes.release(code=75)
    notes.edit("v3")
    notes.release()
    assert notes.lost() == set()


def test_workers_follow_a_canary_only_once_it_has_won(start):
    def worker():
        return notes.compose("exec", "-T", "worker", "printenv", "NAME")

    notes = start(with_job(with_database(scale=2)))
    ids = notes.ids("worker")
    notes.edit("bad", "crash")
    assert "the tasks of both versions go to the old worker" in notes.release(code=76)
    assert (notes.ids("worker"), worker()) == (ids, "v1")

    notes.edit("v2")
    notes.release()
    assert worker() == "v2"
    notes.release("--rollback")
    assert worker() == "v1"


def test_a_worker_runs_again_after_a_kill(start):
    def layout(web):
        worker = {"image": SERVERS, "command": "sleep 3600", "environment": web["environment"], "profiles": ["jobs"]}
        return alone(None, **NAMED)(web) | {"worker": worker | {"stop_grace_period": "3s", "restart": "unless-stopped"}}

    notes = start(layout, writes=False)
    notes.compose("up", "-d", "--scale=worker=2", "worker")
    notes.edit("v2")
    with notes.spawn("stopping worker") as process:
        eventually(lambda: "running" not in notes.inspect(".State.Status", "worker"))
        os.killpg(process.pid, signal.SIGKILL)

    notes.release()
    for worker in notes.ids("worker"):
        assert docker("exec", worker, "printenv", "NAME") == "v2"
    assert len(notes.ids("worker")) == 2


def with_worker(base, v2, **fields):
    """Adds a worker that runs a script in v2, and sleeps otherwise."""

    def layout(web):
        command = ["sh", "-c", f"if [ $$NAME = v2 ]; then {v2}; fi; exec sleep 3600"]
        return base(web) | {"worker": WORKER | {"command": command, "environment": web["environment"]} | fields}

    return layout


@pytest.mark.parametrize(
    ("layout", "finding"),
    [
        (with_worker(alone(), "exit 1"), "keeps crashing|exited with code 1"),
        (with_worker(alone(), "sleep 7; exit 1", restart="always"), "keeps crashing"),
        (with_worker(with_database(scale=2), "sleep 7; exit 1", restart="always"), "keeps crashing"),
    ],
    ids=["at once", "after loading", "after a canary"],
)
def test_a_worker_that_crashes_is_no_success(start, layout, finding):
    notes = start(layout)
    notes.edit("v2")
    assert re.search(f"worker-1 ({finding})", notes.release(code=75))
    notes.release("--rollback")
    assert notes.kenger.request(notes.namespace) == (200, "v1")
    assert notes.compose("exec", "-T", "worker", "printenv", "NAME") == "v1"


def test_a_worker_that_was_crashing_already_does_not_fail_a_release(start):
    def layout(web):
        worker = {"command": "sh -c 'echo started; sleep 4; exit 1'", "environment": web["environment"]}
        return alone(None)(web) | {"worker": SLEEPER | worker | {"restart": "always"}}

    notes = start(layout, writes=False)
    notes.await_log("started", "worker", times=2)
    notes.edit("v2")
    assert "worker-1 is crashing already" in notes.release()
    assert notes.kenger.request(notes.namespace) == (200, "v2")


def test_the_crashes_of_a_failed_version_do_not_excuse_those_of_the_next(start):
    notes = start(with_worker(alone(), "sleep 3; exit 1", restart="always"))
    for attempt in ["first", "second"]:
        notes.edit("v2", ATTEMPT=attempt)
        assert "is crashing already" not in notes.release(code=75)


def test_a_worker_that_has_crashed_slowly_during_the_start_is_watched_longer(start):
    notes = start(with_worker(alone(), "echo started; sleep 25; exit 1", restart="always"))
    notes.edit("v2", LATE="yes")
    with notes.spawn("updating worker", "--start-timeout=5m") as process:
        notes.await_log("started", "worker", times=2)
        notes.let_listen()
        assert "worker-1 keeps crashing" in process.stdout.read()
    assert process.returncode == 75


def test_a_worker_that_awaits_the_health_of_a_late_version_does_not_delay_the_timeout(start):
    health = {"test": "curl -f http://127.0.0.1:8000/", "start_period": "1h", "interval": "2s"}
    needs = {"web": {"condition": "service_healthy"}}
    notes = start(with_worker(alone(healthcheck=health), "true", depends_on=needs))
    notes.edit("v2", LATE="yes")
    assert "worker starts only once this command has seen web ready" in notes.release("--start-timeout=2s", code=75)

    notes.let_listen()
    notes.release()
    assert notes.compose("exec", "-T", "worker", "printenv", "NAME") == "v2"


@pytest.mark.parametrize("script", ["sleep 2; exit 0", "sleep 7; mkdir /once && exit 1"], ids=["cleanly", "once"])
def test_a_worker_may_restart(start, script):
    notes = start(with_worker(alone(), f"echo started; {script}", restart="always"))
    notes.edit("v2")
    notes.release()
    assert notes.compose("logs", "worker").count("started") > 1


def test_lowering_the_replicas_names_the_command_for_it(start):
    notes = start(with_database(scale=2))
    notes.layout = with_database()
    notes.edit("v1")
    output = notes.release()
    assert "nothing has changed" not in output
    notes.compose(*output.split("run afterwards: docker compose ")[1].splitlines()[0].split())
    assert len(notes.ids("web")) == 1


@pytest.mark.parametrize(("checks", "finding"), [(["--check=/notes"], "fails a check"), ([], "fails its visitors")])
def test_a_failing_version_neither_excuses_the_next_one_nor_hides_the_last_good_one(start, kenger, checks, finding):
    notes = start(alone())
    kenger.ctl("policy", "set", notes.namespace, "--check=/", *checks)
    for _ in range(30):
        notes.visit("GET")

    with notes.visited(["GET", "GET"]):
        for name in ["v2", "v3"]:
            notes.edit(name, "/notes")
            assert finding in notes.release(code=75)

    notes.release("--rollback")
    assert kenger.request(notes.namespace) == (200, "v2")
    notes.release("--rollback", "--version", notes.release("--rollback").split("--version ")[1].split()[0])
    assert kenger.request(notes.namespace) == (200, "v1")
