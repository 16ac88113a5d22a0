"""`kenger deploy` on a site without traffic: failures, interruptions, rollbacks, and what an application gets."""

import json
import shlex

from lab import HOST, eventually

HOME = "/root"
ARGUMENTS = ["two words", "50%", "%n", "$HOME", "${PORT}", "$$", "a\nb", "q\"'\\", ";", "", "é 灰度 👩", "-x", "\\"]
# Reports how it was started, and serves.
REPORTER = """
import http.server, json, os, sys
def readable(path): return os.access(path, os.R_OK)
secrets = ["/etc/kenger/admin.token", "/etc/kenger/peer-secret", "/etc/kenger/gateway.token", os.environ["PRIVATE"]]
report = {"arguments": sys.argv[1:], "variables": dict(os.environ), "uid": os.getuid(), "directory": os.getcwd(),
          "secrets": list(filter(readable, secrets)), "token": open(os.environ["KENGER_TOKEN_FILE"]).read()}
json.dump(report, open(os.environ["STATE_DIRECTORY"] + "/report.json", "w"))
http.server.test(http.server.SimpleHTTPRequestHandler, port=int(os.environ["PORT"]), bind="127.0.0.1")
"""


def test_deployments_without_traffic(lab):
    machine = lab.add_machine()
    machine.install()
    assert "run `kenger init`" in machine.deploy("v1", code=64)
    assert "--acme-agree-terms" in machine.sh("kenger init")
    machine.sh(f"kengerctl route set {HOST} shop")

    failed_starts(lab, machine)
    interruption(lab, machine)
    rollbacks(lab, machine)
    what_an_application_gets(machine)


def failed_starts(lab, machine):
    assert "DATABASE_URL is not set" in machine.deploy("v0", "crashes", code=76)
    assert machine.versions() == (set(), set())
    machine.deploy("v1")
    eventually("the first version serves", lambda: lab.get(machine, "http") == "v1")

    assert "exited before it passed its health check" in machine.deploy("v2", "crashes", code=76)
    wrong_port = "cd /srv/shop/v1; kenger deploy shop --version v2 --start-timeout 15s -- gunicorn -b :8000 app:app"
    assert "the program listens on 0.0.0.0:8000, but must listen on 0.0.0.0:$PORT" in machine.sh(wrong_port, code=75)
    machine.sh("kenger deploy shop --rollback")
    assert machine.runs_only("v1")

    # It passes every check between its crashes. Its path leads through a directory that it does not see.
    machine.upload("v2", "exits", directory=f"{HOME}/shop/v2")
    machine.sh(f"cd {HOME}/shop; touch v2/db.sqlite3; cp /usr/bin/gunicorn start")
    crash_loop = machine.sh(f"cd {HOME}/shop/v2; kenger deploy shop --version v1.1 -- ../start app:app", code=76)
    assert "was rolled back" in crash_loop
    assert f"kenger-app-shop cannot write to {HOME}/shop/v2/db.sqlite3" in crash_loop

    assert "runs already" in machine.deploy("v1")
    assert "choose a new --version" in machine.deploy("v1", "broken", code=73)
    machine.upload("v1")


def interruption(lab, machine):
    machine.upload("v2")
    # The terminal goes away as soon as the version is installed.
    machine.sh(
        "cd /srv/shop/v2; mkfifo /tmp/terminal;"
        "kenger deploy shop --version v2 -- gunicorn app:app >/tmp/terminal 2>&1 &"
        "grep -m 1 ^starting /tmp/terminal; kill -HUP $!; wait $!",
        code=75,
    )
    # Only synthetic checks can complete it: nothing here sends a request.
    eventually("the rollout is done", lambda: " done " in machine.sh("kengerctl rollout list shop"))
    eventually("v1 has stopped itself", lambda: machine.runs_only("v2"))
    assert lab.get(machine, "http") == "v2"


def rollbacks(lab, machine):
    machine.upload("v2", directory="/srv/shop/v1")
    refusal = machine.sh("kenger deploy shop --rollback", code=73)
    assert "the files of v1 were overwritten in place: /srv/shop/v1/release.txt" in refusal
    assert machine.runs_only("v2")

    machine.upload("v1")
    assert "shop v1 serves" in machine.sh("kenger deploy shop --rollback")
    assert machine.runs_only("v1")
    assert lab.get(machine, "http") == "v1"

    assert "v2 was replaced by v1; to deploy it anyway, add --again" in machine.deploy("v2", code=73)
    assert "would lose its state directory" in machine.deploy("v3", flags="--user nobody", code=73)
    # A failure under an old name keeps that release.
    machine.sh("cd /srv/shop/v2; kenger deploy shop --version v2 --again -- false", code=76)
    assert "gunicorn" in machine.sh("systemctl cat kenger-app-shop@v2")
    assert machine.json("rollout list shop")[0]["rollouts"][0]["state"] == "aborted"

    # A release over the files of the stable version.
    machine.upload("v3", "crashes", directory="/srv/shop/v1")
    failure = machine.sh("cd /srv/shop/v1; kenger deploy shop --version v3 -- gunicorn app:app", code=76)
    assert "v1 keeps running, but its files were overwritten in place" in failure

    # The stable version is dead, and a fix must get through.
    machine.sh("systemctl stop kenger-app-shop@v1")
    machine.deploy("v4")
    eventually("the fix serves", lambda: lab.get(machine, "http") == "v4")
    assert machine.runs_only("v4")


def what_an_application_gets(machine):
    directory = f"{HOME}/my $app 100%"
    machine.sh(f"mkdir {shlex.quote(directory)}; touch {HOME}/private")
    drop_ins = "/etc/systemd/system/kenger-app-echo@.service.d"
    machine.sh(f"mkdir {drop_ins}; printf '[Service]\\nEnvironment=DROP_IN=1' > {drop_ins}/own.conf")
    variables = shlex.quote('export SECRET="a $b `c` \\"d\\" \\\\\\nnext"')
    command = shlex.join(["python3", "-c", REPORTER, *ARGUMENTS])
    machine.sh(
        f"cd {shlex.quote(directory)}; printf '%s\\r\\n' {variables} > .env;"
        f"kenger deploy echo --version '1.0+a b%$' --env-file .env --env 'RATE=5%' -e LD_BIND_NOW=1 "
        f"-e PRIVATE={HOME}/private -- {command}"
    )

    # Both commands read the definition back from its record.
    machine.sh("rm /var/lib/kenger-app-echo/report.json; kenger app restart echo")
    printer = "import json, os, sys; print(json.dumps([os.getcwd(), os.environ['LD_BIND_NOW'], *sys.argv[1:]]))"
    printed = machine.sh(f"kenger app run echo -- {shlex.join(['python3', '-c', printer, *ARGUMENTS])}")
    assert json.loads(printed) == [directory, "1", *ARGUMENTS]

    report = json.loads(machine.sh("cat /var/lib/kenger-app-echo/report.json"))
    assert report["arguments"] == ARGUMENTS
    assert report["directory"] == directory
    assert (report["variables"]["SECRET"], report["variables"]["RATE"]) == ('a $b `c` "d" \\\nnext', "5%")
    assert report["variables"]["DROP_IN"] == "1"
    assert report["variables"]["LD_BIND_NOW"] == "1"
    machine.sh("! grep ^LD_ /etc/kenger/apps/kenger-app-echo@*.env")
    assert "LD_BIND_NOW=1" not in machine.sh("cat /etc/systemd/system/kenger-app-echo@*.service")
    assert report["uid"] != 0
    assert report["secrets"] == []
    assert machine.json("node list echo")[0]["metadata"]["version"] == "1.0+a b%$"

    assert machine.sh("systemctl show --value -p LimitNOFILESoft kenger-app-shop@v4").strip() == "65536"

    as_application = f"kengerctl --token {report['token'].strip()}"
    machine.sh(f"{as_application} node list echo")
    machine.sh(f"{as_application} node list shop", code=77)
    machine.sh(f"{as_application} split clear echo", code=77)

    assert "does not have that address" in machine.sh("kenger invite --address 127.77.0.99", code=64)
    # It listens only on loopback, where the gateways of other machines would not find it.
    assert "echo at 127.0.0.1" in machine.sh("kenger invite", code=73)
    assert "127.0.0.1:5000" in machine.sh("ss -ltn")
