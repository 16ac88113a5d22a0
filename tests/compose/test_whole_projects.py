"""Updates projects with a database server, a worker or a sidecar twice: with `up -d`, and with `kenger-release`."""

import http.client
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from launcher import eventually
from notes import CODE, COMPLETED, DATABASE, NAMED, SLEEPER, Notes, alone, with_database, with_job
from stack import HTTPS_PORT, docker

pytestmark = pytest.mark.usefixtures("containerd_store")

#: Debian with its packages of Django, gunicorn, PostgreSQL and Celery.
DJANGO = os.environ.get("KENGER_TEST_DJANGO_IMAGE")
needs_django = pytest.mark.skipif(not DJANGO, reason="needs an image: cargo xtask test --step stateful-containers")

HEALTHY = {"condition": "service_healthy"}
MIGRATE = "django-admin migrate shop $$SCHEMA"
GUNICORN = "exec gunicorn --bind=0.0.0.0:8000 --threads=4 'django.core.wsgi:get_wsgi_application()'"
CELERY = "python3 -m celery --app=shop.tasks worker --concurrency=1 --without-mingle --without-gossip"
POSTGRES = {
    "image": DJANGO,
    "user": "postgres",
    "command": [
        "sh",
        "-ec",
        (
            "cd /usr/lib/postgresql/*/bin; ./initdb --no-sync --auth=trust --encoding=UTF8 /tmp/db;"
            "echo host all all all trust >> /tmp/db/pg_hba.conf; exec ./postgres -D /tmp/db -h '*' -k /tmp -F"
        ),
    ],
    "stop_signal": "SIGINT",
    "healthcheck": {"test": "pg_isready --host=127.0.0.1", "interval": "3s", "start_period": "2m"},
}


def django(*, job=False, worker=False, **fields):
    def layout(web):
        variables = web["environment"]
        variables |= {"PYTHONPATH": "/apps", "DJANGO_SETTINGS_MODULE": "shop.settings"}
        variables.setdefault("SCHEMA", "0001")
        common = {"image": DJANGO, "environment": variables, "volumes": [CODE], "depends_on": {"db": HEALTHY}}
        start = "exit 3" if variables["FAULT"] == "crash" else GUNICORN if job else f"{MIGRATE} && {GUNICORN}"
        services = {"web": web | common | {"command": ["sh", "-c", start]} | fields, "db": POSTGRES}

        if job:
            services["migrate"] = common | {"command": ["sh", "-c", MIGRATE]}
            services["web"]["depends_on"] = {"migrate": COMPLETED}
        if worker:
            variables["QUEUE"] = "yes"
            common["depends_on"]["queue"] = HEALTHY
            services["queue"] = DATABASE
            services["worker"] = common | {"command": CELERY, "stop_grace_period": "1m", "restart": "unless-stopped"}
        return services

    return layout


@pytest.fixture
def compare(kenger, tmp_path):
    """Updates a layout to v2 in both ways, under load. Returns the failures with `up -d`, and the released project."""
    with ExitStack() as stack:

        def update(notes, function):
            notes.start()
            with notes.visited():
                function(notes)
            print(f"{function.__name__}: {len(notes.acknowledged)} writes, {len(notes.failures)} failed requests")
            eventually(notes.lost, set())

        def compare(layout, with_release, after_up=lambda _: None, **v2):
            def with_up(notes):
                notes.edit("v2", **v2)
                notes.compose("up", "-d")
                after_up(notes)
                notes.expect("v2")

            def edited(notes):
                notes.edit("v2", **v2)
                with_release(notes)
                assert kenger.request(notes.namespace) == (200, "v2")

            with closing(Notes(kenger, tmp_path, layout)) as control:
                update(control, with_up)
            notes = stack.enter_context(closing(Notes(kenger, tmp_path, layout)))
            update(notes, edited)
            return control.failures, notes

        yield compare


def version_of(notes, service):
    return notes.compose("exec", "-T", service, "printenv", "NAME")


@needs_django
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_long_migration_at_the_start_is_not_killed(compare, order):
    def end_migration(notes):
        for container in notes.ids("web"):
            docker("exec", container, "touch", "/go")

    def after_up(notes):
        """The migration lasts as many visits as fit into the start timeout of a release."""
        eventually(lambda: len(notes.failures) >= 400, timeout_seconds=300)
        end_migration(notes)

    def release(notes):
        output = notes.release(code=75)
        assert "may still be migrating" in output
        assert "Running migrations" in output
        with notes.spawn("is ready") as process:
            end_migration(notes)
            output = process.stdout.read()
        assert process.returncode == 0, output

    layout = django(deploy={"update_config": {"order": order}})
    control, notes = compare(layout, release, after_up, SCHEMA="0002", SLOW_MIGRATION="yes", PYTHONUNBUFFERED="1")
    # When stopping first, requests fail between the two commands.
    assert len(notes.failures) <= (len(control) if order == "stop-first" else 0)


@needs_django
def test_the_old_version_does_not_serve_on_the_schema_of_a_job(compare):
    def release(notes):
        assert notes.release().startswith("web: stop-first, because it has one replica and the job migrate.")

    _, notes = compare(django(job=True), release, SCHEMA="0002")
    assert notes.failures == []


@needs_django
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_a_rollback_onto_a_new_column_stands_and_reports_the_errors(start, order):
    notes = start(django(job=True, deploy={"update_config": {"order": order}}))
    for schema, is_reported in [("0001", False), ("0002", True)]:
        notes.edit("v2", SCHEMA=schema)
        notes.release("--now")
        with notes.visited():
            output = notes.release("--rollback")
        assert (version_of(notes, "web"), 500 in notes.failures) == ("v1", is_reported)
        assert ["got a 5xx" in output, "NOT NULL" in output] == [is_reported] * 2

    notes.declare_rollback()
    notes.edit("bad", "crash", SCHEMA="0002")
    with notes.visited():
        assert "NOT NULL" in notes.release(code=76)


@needs_django
def test_a_worker_gets_no_task_of_a_later_version_and_goes_back_too(compare):
    def release(notes):
        assert notes.release().startswith("web: stop-first, because it has one replica and the worker worker.")

    _, notes = compare(django(worker=True), release)
    servers = notes.ids("db", "queue")
    notes.declare_rollback()
    with notes.visited():
        notes.edit("bad", "crash")
        notes.release(code=76)
    assert version_of(notes, "worker") == "v2"
    eventually(notes.lost, set())

    notes.release("--rollback", "--version", notes.release("--rollback").split("--version ")[1].split()[0])
    assert [version_of(notes, service) for service in ["web", "worker"]] == ["v1", "v1"]
    notes.visit("POST")
    eventually(notes.lost, set())
    assert (notes.failures, notes.ids("db", "queue")) == ([], servers)


@pytest.mark.parametrize("vpn_fields", [{}, {"environment": {}}], ids=["both change", "only the server changes"])
def test_a_server_in_the_network_of_the_labelled_service_comes_up(compare, vpn_fields):
    def layout(web):
        """`web` stands for a VPN client."""
        server = {key: web[key] for key in ["image", "command", "environment"]} | {"volumes": [CODE, "data:/data"]}
        vpn = web | SLEEPER | {"healthcheck": {"test": "true", "interval": "1s"}} | vpn_fields
        return {"web": vpn, "server": server | {"network_mode": "service:web", "depends_on": {"web": HEALTHY}}}

    _, notes = compare(layout, Notes.release)
    released = notes.ids("web", "server")
    assert "nothing has changed" in notes.release()
    assert notes.ids("web", "server") == released

    with notes.visited():
        notes.release("--rollback")
        assert notes.kenger.request(notes.namespace) == (200, "v1")
        assert "goes no further back" in notes.release("--rollback")
    assert (notes.lost(), notes.failures) == (set(), [])

    notes.edit("bad", "crash")
    assert "server-1 exited with code 3" in notes.release("--start-timeout=5s", code=75)
    notes.release("--rollback")
    assert notes.kenger.request(notes.namespace) == (200, "v1")


def test_a_stream_does_not_delay_the_stop_but_a_slow_request_finishes(compare, kenger):
    def release(notes):
        connection = http.client.HTTPSConnection(kenger.host, HTTPS_PORT, timeout=60, context=kenger.tls)
        with closing(connection), ThreadPoolExecutor() as pool:
            connection.request("GET", "/events", headers={"Host": f"{notes.namespace}.test"})
            assert connection.getresponse().status == 200
            slow = pool.submit(kenger.request, notes.namespace, "PATCH", "/slow", 180)
            with notes.spawn("waiting for") as process:
                notes.compose("exec", "-T", "web", "touch", "/tmp/finish")
                assert slow.result() == (200, "v1")
                assert "closing the streams" in process.stdout.read()
        assert process.returncode == 0

    _, notes = compare(alone(stop_grace_period="1h"), release)
    assert notes.failures == []


def test_visitors_of_a_stopped_project_do_not_wait(compare, kenger):
    _, notes = compare(alone(), Notes.release)
    assert notes.hold_timeout() is None
    notes.compose("stop")
    kenger.expect(notes.namespace, set())
    eventually(lambda: kenger.request(notes.namespace)[0], 503, timeout_seconds=30)


def test_a_failed_check_does_not_put_the_old_version_on_the_new_schema(compare, kenger):
    def release(notes):
        kenger.ctl("policy", "set", notes.namespace, "--check=/cart")
        assert "GET /cart responds with 500" in notes.release(code=75)

    _, notes = compare(with_job(with_database(**NAMED)), release, fault="/cart")
    assert notes.failures == []


@pytest.mark.parametrize(("action", "code", "left"), [("pause", 75, "v2"), ("rollback", 76, "v1")])
def test_a_version_that_fails_its_visitors_is_no_success(kenger, tmp_path, action, code, left):
    """`up -d` has no verdict to compare with."""
    with closing(Notes(kenger, tmp_path, alone())) as notes:
        notes.update_config["failure_action"] = action
        notes.edit("v1")
        notes.compose("up", "-d")
        notes.expect("v1")
        for _ in range(30):
            notes.visit("GET")

        notes.edit("v2", "/notes")
        with notes.visited(["GET"]):
            assert "fails its visitors" in notes.release(code=code)
        assert kenger.request(notes.namespace) == (200, left)
        assert len(docker("ps", "--quiet", f"--filter=name={notes.directory.name}").split()) == 1
