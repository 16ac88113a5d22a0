"""Services with the code of the application in `notes.py`, and what the tests ask about them."""

from launcher import eventually
from notes import CODE, MIGRATE, ONE_SHOT, SERVE, WORKER, alone, with_database
from stack import SERVERS, service

HEALTHY = {"condition": "service_healthy"}
STARTED = {"condition": "service_started"}
IS_MIGRATED = "redis-cli -h db get schema | grep -q $$NAME"


def part(web, **fields):
    """Describes a service with the code and the variables of `web`. By default it is a worker."""
    return WORKER | {"environment": web["environment"], "volumes": [CODE]} | fields


def name_of(notes, service):
    return notes.inspect("json .Config.Env", service).split('"NAME=')[1].split('"')[0]


def runs(notes, *services):
    return [notes.inspect(".Id}} {{.State.StartedAt}} {{.State.Status", service) for service in services]


def health(**fields):
    return {"test": "curl -f http://127.0.0.1:8000/", "interval": "1s", "start_period": "2m"} | fields


def with_needed_worker(**fields):
    return lambda web: alone(None, depends_on={"worker": STARTED}, **fields)(web) | {"worker": part(web)}


def with_init(command=MIGRATE, needs=None, **fields):
    """Adds a migration on which nothing depends."""

    def layout(web):
        services = with_database(**fields)(web)
        return services | {"init": part(web, command=command, depends_on={"db": HEALTHY} | (needs or {}), **ONE_SHOT)}

    return layout


def with_needed_init(**fields):
    def layout(web):
        web["environment"]["NEEDS_SCHEMA"] = "yes"
        return with_init(**fields)(web)

    return layout


def front_and_back_end(**check):
    """The labelled service is an nginx with the application's image, which resolves the back end at its start."""

    def layout(web):
        back_end = part(web, command=SERVE, volumes=[CODE, "data:/data"], healthcheck=health(**check))
        # `service_healthy` declares its role.
        del back_end["restart"]
        nginx = "sed s/web:/backend:/ /apps/proxy.conf > /tmp/proxy.conf; exec nginx -c /tmp/proxy.conf"
        front = {"command": ["sh", "-ec", nginx], "stop_signal": "SIGQUIT", "depends_on": {"backend": HEALTHY}}
        return {"web": web | front, "backend": back_end}

    return layout


def like_frappe(web, health_path):
    """The front does not wait for the back end's health."""
    services = front_and_back_end(interval="5s")(web)
    services["web"] |= {"depends_on": {"backend": STARTED}, "restart": "always"}
    services["backend"]["restart"] = "always"
    services["web"]["labels"]["kenger.health"] = health_path
    return services


def await_exit(notes, service="init"):
    eventually(lambda: notes.inspect(".State.Status", service), "exited")


def start_and_migrate(start, layout):
    notes = start(layout)
    await_exit(notes)
    return notes


def release_with_late_migration(notes, *flags, text="is repeated", looks=3):
    """The migration ends only once the release has looked at it several times in a row, and done nothing else."""
    with notes.traced() as commands:
        process = notes.spawn(text, *flags)
    with process:
        [init] = notes.ids("init")
        try:
            eventually(lambda: commands()[-looks:], [f"container inspect {init}"] * looks, timeout_seconds=180)
        finally:
            notes.compose("exec", "--detach", "init", "touch", "/finish")
        output = process.stdout.read()
    assert process.returncode == 0, output


def write_built_project(notes, code, **policies):
    """Edits the Dockerfile without a build. A service without a policy uses the image of the first one with one."""
    services = notes.layout(service("node", notes.namespace, command=SERVE, environment={"NAME": "v1"}))
    for name, fields in services.items():
        fields["image"] = f"{notes.directory.name}-{name if name in policies else next(iter(policies))}"
        fields |= {"build": ".", "pull_policy": policies[name]} if name in policies else {}
    notes.write(**services)
    (notes.directory / "Dockerfile").write_text(f"FROM {SERVERS}\nENV CODE={code}")
