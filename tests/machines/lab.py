"""Debian containers with systemd, on a network that leads nowhere else.

The network is a bridge in a separate namespace, where pebble and the clients run too. Its addresses are
in 127.77.0.0/24.
"""

import json
import os
import re
import shlex
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

HERE = Path(__file__).parent
HOST = "shop.example.com"
NETWORK = "127.77.0.0/24"
LAB_ADDRESS = "127.77.0.1"
FIRST_MACHINE = "127.77.0.11"
ACME_DIRECTORY = f"https://{LAB_ADDRESS}:14000/dir"
INIT = f"kenger init --acme-agree-terms --acme-directory {ACME_DIRECTORY} --acme-directory-ca /var/tmp/acme.pem"
PATIENCE_SECONDS = 120

# Docker mounts the container's control group read-only. The namespace keeps systemd inside it.
BOOT = (
    "umount -R /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup && "
    "exec /lib/systemd/systemd --unit=multi-user.target"
)
# Mount namespaces for the hardened units, and nftables.
CONTAINER_OPTIONS = (
    "--network none --cgroupns private --cap-add SYS_ADMIN --cap-add NET_ADMIN --security-opt apparmor=unconfined "
    "--tmpfs /run --tmpfs /run/lock --env container=docker --stop-signal SIGRTMIN+3 --stop-timeout 90"
)
# The kernel treats 127.0.0.0/8 as local unless the local table has a more specific route.
CONFIGURE_LINK = f"""set -e
echo 1 > /proc/sys/net/ipv4/conf/$1/route_localnet
ip link set lo up
ip link set "$1" up
ip address add "$2/32" dev "$1" scope global
ip route add table local {NETWORK} dev "$1" src "$2"
"""


def run(*words, code=0, timeout=300):
    """Returns all output. `code=None` accepts any exit code."""
    done = subprocess.run(
        [str(word) for word in words],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=timeout,
        check=False,
    )
    print(f"$ {str(words[-1])[:200]}\n{done.stdout}" if "kenger " in str(words[-1]) else "", end="")
    assert code in (None, done.returncode), f"{words} exited with {done.returncode}:\n{done.stdout}"
    return done.stdout


def eventually(what, condition, details=str):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not within {PATIENCE_SECONDS} s: {what}\n{details()}"
        time.sleep(0.25)
    return result


def section(page, heading):
    text = (HERE / f"../../docs/{page}.md").read_text().split(f"# {heading}\n")[1]
    return text.split("\n##")[0]


def manual(page, heading, index=0):
    """Returns a code block of a section."""
    return re.findall(r"```\w+\n(.*?)\s*```", section(page, heading), re.DOTALL)[index]


def mentioned(page, heading, start):
    """Returns the command in the text of a section that has this start."""
    [command] = re.findall(rf"`({start} [^`]*)`", section(page, heading))
    return command


class Lab:
    def __init__(self, directory, name):
        self.directory = directory
        self.name = f"kenger-{name}-{os.getpid()}"
        self.machines = []
        self.image = os.environ["KENGER_TEST_MACHINE_IMAGE"]
        self.cleanup = ExitStack()
        self.inside = ["nsenter", f"--net=/run/netns/{self.name}"]

    def __enter__(self):
        run("ip", "netns", "add", self.name)
        self.cleanup.callback(run, "ip", "netns", "delete", self.name)
        # Otherwise the bridge takes the MAC address of a port, and changes it when that machine reboots.
        self.run("ip", "link", "add", "lab", "address", "02:00:00:00:00:01", "type", "bridge")
        self.run("sh", "-c", CONFIGURE_LINK, "sh", "lab", LAB_ADDRESS)
        return self

    def __exit__(self, *_):
        self.cleanup.close()

    def run(self, *words, **options):
        return run(*self.inside, *words, **options)

    def spawn(self, *words, **options):
        process = subprocess.Popen([*self.inside, *map(str, words)], cwd=self.directory, **options)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process

    def start_pebble(self):
        """Starts a CA that finds every host at the first machine. Its roots are `acme.pem` and `root.pem`."""
        server, key = self.directory / "acme.pem", self.directory / "acme.key"
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble"
        extensions = ["-addext", f"subjectAltName=IP:{LAB_ADDRESS}", "-addext", "basicConstraints=CA:FALSE"]
        run(*request.split(), *extensions, "-days", "400", "-out", server, "-keyout", key)
        config = {
            "listenAddress": f"{LAB_ADDRESS}:14000",
            "managementListenAddress": f"{LAB_ADDRESS}:15000",
            "httpPort": 80,
            "certificate": str(server),
            "privateKey": str(key),
        }
        (self.directory / "pebble.json").write_text(json.dumps({"pebble": config}))

        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        only_dns = "-defaultIPv6= -http01= -https01= -tlsalpn01= -dns01=127.0.0.1:8053"
        self.spawn("pebble-challtestsrv", f"-defaultIPv4={FIRST_MACHINE}", *only_dns.split(), **quiet)
        no_faults = ["env", "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0"]
        self.spawn(*no_faults, "pebble", "-config=pebble.json", "-dnsserver=127.0.0.1:8053", **quiet)

        retry = ["--retry", "30", "--retry-delay", "1", "--retry-connrefused"]
        root = f"https://{LAB_ADDRESS}:15000/roots/0"
        self.run("curl", "--noproxy", "*", *retry, "--cacert", server, "-o", self.directory / "root.pem", root)

    def add_machine(self, *docker_options):
        machine = Machine(self, len(self.machines) + 1, docker_options)
        self.machines.append(machine)
        return machine

    def add_server(self, *docker_options):
        """Returns a new machine with the package."""
        machine = self.add_machine(*docker_options)
        machine.install()
        return machine

    def init(self, machine):
        """Starts the CA, and a cluster on the first machine. Returns that machine."""
        self.start_pebble()
        machine.copy(self.directory / "acme.pem", "/var/tmp/acme.pem")
        machine.sh(INIT)
        return machine

    def first_server(self):
        """Returns a machine of `kenger init` that serves version v1 of the shop over HTTPS."""
        machine = self.init(self.add_server())
        machine.sh(f"kengerctl route set {HOST} shop")
        machine.deploy("v1")
        machine.wait_for_site("v1")
        return machine

    def get(self, machine, scheme="https", wrapper=(), path="/"):
        """Returns the body of a GET through the machine's gateway, or the error. `wrapper` runs the client."""
        resolve = f"{HOST}:{443 if scheme == 'https' else 80}:{machine.address}"
        trust = ["--cacert", self.directory / "root.pem"] if scheme == "https" else []
        options = ["--noproxy", "*", "-sS", "--max-time", "5", "--resolve", resolve, *trust]
        return self.run(*wrapper, "curl", *options, f"{scheme}://{HOST}{path}", code=None)

    def open_ports(self, machine, ports, address=None):
        """Returns those of the ports that accept connections from another machine."""
        target = f"/dev/tcp/{address or machine.address}"
        probe = "; ".join(f"timeout 1 bash -c ': <{target}/{port}' 2>/dev/null && echo {port}" for port in ports)
        return {int(port) for port in self.run("sh", "-c", probe, code=None).split()}

    @contextmanager
    def load(self, *machines, wrapper=()):
        """Sends GETs to the machines' gateways, and requires that none fails. Yields a count of the bodies."""
        addresses = [machine.address for machine in machines]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        clients = self.spawn(*wrapper, sys.executable, HERE / "load.py", HOST, "root.pem", *addresses, **pipes)
        assert clients.stdout.readline() == "started\n"

        bodies = {}
        yield bodies
        result = json.loads(clients.communicate(timeout=PATIENCE_SECONDS)[0])
        assert result["failures"] == [], result["failures"]
        bodies.update(result["bodies"])


class Background:
    """A script that runs on a machine while the test continues."""

    def __init__(self, machine, script):
        self.log = machine.lab.directory / f"background-{time.monotonic_ns()}"
        with self.log.open("w") as log:
            words = ["docker", "exec", machine.name, "sh", "-ec", script]
            self.process = machine.lab.spawn(*words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def wait_for(self, text):
        eventually(f"the script prints {text}", lambda: text in self.log.read_text(), self.log.read_text)
        return self

    def result(self, code=0):
        assert code in (None, self.process.wait(PATIENCE_SECONDS)), self.log.read_text()
        return self.log.read_text()


class Machine:
    def __init__(self, lab, number, docker_options):
        self.lab = lab
        self.name = f"{lab.name}-{number}"
        self.address = f"127.77.0.{10 + number}"

        # The same host name on all, as with machines from one image.
        names = ["--name", self.name, "--hostname", "debian", "--add-host", f"{HOST}:{FIRST_MACHINE}"]
        run("docker", "create", *names, *CONTAINER_OPTIONS.split(), *docker_options, lab.image, "sh", "-c", BOOT)
        lab.cleanup.callback(run, "docker", "rm", "--force", self.name)
        self.boot()

    def boot(self, waits_for_units=True):
        run("docker", "start", self.name)
        pid = run("docker", "inspect", "--format", "{{.State.Pid}}", self.name).strip()
        link = f"m{self.address.rsplit('.', 1)[1]}"
        # Closing sockets keep the namespace of the last boot alive, and it would still respond at this address.
        self.lab.run("ip", "link", "delete", link, code=None)
        self.lab.run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", pid)
        self.lab.run("ip", "link", "set", link, "master", "lab", "up")
        configure = f"{CONFIGURE_LINK}ip route add default dev eth0 src {self.address}"
        run("nsenter", f"--net=/proc/{pid}/ns/net", "sh", "-c", configure, "sh", "eth0", self.address)
        # The new link has another MAC address.
        self.lab.run("ip", "neighbour", "flush", "to", self.address)

        def has_booted():
            return self.sh("systemctl is-system-running", code=None).strip() in ("running", "degraded")

        if waits_for_units:
            eventually("systemd has started", has_booted)

    def power_off(self):
        run("docker", "stop", self.name)

    def cut_power(self):
        run("docker", "kill", self.name)

    def reboot(self):
        self.power_off()
        self.boot()

    def sh(self, script, **options):
        return run("docker", "exec", self.name, "sh", "-ec", script, **options)

    def start(self, script):
        return Background(self, script)

    def write(self, path, text):
        self.sh(f"mkdir -p {Path(path).parent}; printf %s {shlex.quote(text)} > {path}")

    def json(self, command):
        return json.loads(self.sh(f"kengerctl -q -o json {command}"))

    def copy(self, source, destination):
        run("docker", "cp", source, f"{self.name}:{destination}")

    def send(self, path, other):
        """Copies a file to the same path of another machine."""
        run("docker", "cp", f"{self.name}:{path}", self.lab.directory / "sent")
        other.copy(self.lab.directory / "sent", path)

    def join(self, member, flags=""):
        self.sh(member.sh(f"kenger invite {flags} 2>/dev/null"))

    def wait_for_site(self, version):
        eventually(
            f"{self.address} serves {version}", lambda: self.lab.get(self) == version, lambda: self.lab.get(self)
        )

    def wait_for_member_exit(self, code):
        status = "systemctl show --value --property=ExecMainStatus kenger-member"
        eventually(f"the member exits with {code}", lambda: int(self.sh(status)) == code)

    def install(self, variable="KENGER_TEST_DEB"):
        self.copy(os.environ[variable], "/var/tmp/kenger_0.deb")
        return self.sh("cd /var/tmp && apt install --yes ./kenger_*.deb")

    def upload(self, version, mode="good", directory=None):
        """Puts a version of the shop into a directory, and returns that."""
        directory = directory or f"/srv/shop/{version}"
        self.sh(f"mkdir -p '{directory}' && echo {version} {mode} > '{directory}/release.txt'")
        self.copy(HERE / "app.py", f"{directory}/app.py")
        return directory

    def deploy(self, version, mode="good", flags="", **options):
        directory = self.upload(version, mode)
        return self.sh(
            f"cd {directory} && kenger deploy shop --version {version} {flags} -- gunicorn app:app", **options
        )

    def versions(self):
        """Returns the versions whose units run, and those that start at boot."""
        running = self.sh(
            "systemctl list-units --plain --no-legend --state=active,activating,deactivating 'kenger-app-*'"
        )
        enabled = self.sh("ls /etc/systemd/system/multi-user.target.wants")

        def versions_in(text):
            units = [word for word in text.split() if word.startswith("kenger-app-shop@")]
            return {unit.removeprefix("kenger-app-shop@").removesuffix(".service") for unit in units}

        return versions_in(running), versions_in(enabled)

    def runs_only(self, version):
        return self.versions() == ({version}, {version})

    def journal(self):
        return self.sh("journalctl --no-pager --lines=80 --unit='kenger-*'", code=None)
