"""Builds the applications in apps/, and takes one through releases and member failures.

An application reads ROLE (provider or caller), HOST, PORT, VERSION and SERVICE from its environment. A provider
registers as SERVICE, responds with its HOST, and deregisters on SIGTERM. A caller makes one call for each `GET /call`.
"""

import signal
import socket
import time
from collections import Counter
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import requests
from builder import build_application
from launcher import TIMEOUT_SECONDS, environment, eventually, new_host, wait_until

APPS = Path(__file__).with_name("apps")
# Dubbo starts several Nacos clients in turn, and the login of each waits for a paused member.
START_TIMEOUT_SECONDS = 400
SERVICE = "shop"
CONVERGE_SECONDS = 10
# A caller has converged after this many good calls in a row.
CALLS = 30


def build(name):
    return build_application(APPS / name)


@dataclass
class Application:
    command: list
    #: Returns further environment variables, from role, host, port and version.
    settings: Callable
    #: The client's own delay after every change.
    cache_seconds: float = 0
    #: Its further delay after a member has failed.
    backoff_seconds: float = 0
    #: None if the client computes the weights itself.
    follows_weights: bool | None = False


class Process:
    def __init__(self, cluster, application, role, version):
        self.cluster = cluster
        self.host = new_host()
        with socket.socket() as unused:
            unused.bind((self.host, 0))
            self.port = unused.getsockname()[1]
        self.address = f"{self.host}:{self.port}"
        self.name = f"{role}-{self.host}"

        home = cluster.directory / self.name
        home.mkdir()
        variables = environment(ROLE=role, HOST=self.host, PORT=str(self.port), VERSION=version, SERVICE=SERVICE)
        variables |= {"HOME": str(home), "JDK_JAVA_OPTIONS": f"-Duser.home={home}"}
        variables |= application.settings(role, self.host, self.port, version)
        self.process = cluster.spawn(self.name, *application.command, env=variables, cwd=home)

    def wait_for(self, condition):
        def check():
            assert self.process.poll() is None, f"{self.name} has exited:\n{self.cluster.log_tail(self.name)}"
            time.sleep(0.2)
            return condition()

        eventually(check, timeout_seconds=START_TIMEOUT_SECONDS)
        return self


class Scenario:
    def __init__(self, cluster, application):
        self.cluster = cluster
        self.application = application
        self.caller = None

    def start_provider(self, version):
        provider = Process(self.cluster, self.application, "provider", version)
        return provider.wait_for(lambda: self.cluster.nodes(SERVICE).get(provider.address, {}).get("weight"))

    def start_caller(self):
        self.caller = Process(self.cluster, self.application, "caller", "caller")
        self.caller.wait_for(self.call)

    def call(self):
        """Returns the provider's host, or None."""
        response = requests.get(f"http://{self.caller.address}/call", timeout=TIMEOUT_SECONDS)
        return response.text if response.status_code == 200 else None

    def expect(self, step, *providers, backoff_seconds=0):
        """Waits until calls reach all of the providers and nothing else. Without providers, all calls must fail."""
        expected = {provider.host for provider in providers} or {None}
        limit = CONVERGE_SECONDS + self.application.cache_seconds + backoff_seconds
        started = time.monotonic()
        streak = []
        delay = 0

        def has_converged():
            nonlocal delay
            elapsed = time.monotonic() - started
            host = self.call()
            streak.append(host)
            if host not in expected:
                assert elapsed < limit, f"{step}: a call reached {host} after {elapsed:.0f} s, instead of {expected}"
                delay = elapsed
                streak.clear()
            return len(streak) >= CALLS and set(streak) == expected

        wait_until(f"{step}: calls reach {expected}", has_converged)
        print(f"{step}: the last wrong call was after {delay:.1f} s")

    def release(self, old):
        """Rolls a new version out, back, and out again. Returns its provider."""
        ctl = self.cluster.ctl
        ctl("split", "set", SERVICE, "v1=100")
        new = self.start_provider("v2")
        self.expect("held", old)

        start = ["rollout", "start", SERVICE, "--to=v2", "--manual", "--steps=20,100"]
        ctl(*start)
        self.expect("canary", old, new)
        # Five standard deviations from both 20% and 50%.
        calls = Counter(self.call() for _ in range(300))
        assert self.application.follows_weights in [None, calls[new.host] < 100], calls

        ctl("rollout", "abort", SERVICE)
        self.expect("rollback", old)

        ctl(*start, "--again")
        ctl("rollout", "promote", SERVICE, "--full")
        ctl("rollout", "promote", SERVICE)
        self.expect("rollout", new)
        ctl("split", "clear", SERVICE)
        return new

    def take_out(self, leaving, staying):
        ctl = self.cluster.ctl
        ctl("node", "weight", SERVICE, staying.address, "0")
        self.expect("weight 0", leaving)

        ctl("node", "weight", SERVICE, staying.address, "90")
        ctl("node", "drain", SERVICE, leaving.address)
        self.expect("drain", staying)
        leaving.process.terminate()

    def replace_during_faults(self, provider):
        """Returns the last provider. Each member fails in turn, because clients choose theirs at random."""
        cluster = self.cluster
        backoff_seconds = self.application.backoff_seconds
        for fault in [killed, paused]:
            for index in range(len(cluster.hosts)):
                with fault(cluster, index):
                    provider.process.terminate()
                    provider = self.start_provider("v2")
                self.expect(f"member {index} {fault.__name__}", provider, backoff_seconds=backoff_seconds)

        with killed(cluster, *cluster.members):
            provider.process.kill()
        provider = self.start_provider("v2")
        self.expect("all members killed", provider, backoff_seconds=backoff_seconds)
        return provider


@contextmanager
def killed(cluster, *indexes):
    for index in indexes:
        cluster.kill_member(index)
    _wait_for_quorum(cluster)
    yield
    cluster.start()


@contextmanager
def paused(cluster, index):
    member = cluster.members.pop(index)
    member.send_signal(signal.SIGSTOP)
    _wait_for_quorum(cluster)
    yield
    member.send_signal(signal.SIGCONT)
    cluster.members[index] = member
    cluster.start()


def _wait_for_quorum(cluster):
    """Most applications exit if their first registration fails."""
    if cluster.members:
        eventually(lambda: cluster.call("upstream/node/list") is not None)


def run_scenario(cluster, application):
    """Returns the scenario and its last provider, for further steps."""
    scenario = Scenario(cluster, application)
    old = scenario.start_provider("v1")
    scenario.start_caller()

    new = scenario.release(old)
    scenario.take_out(old, new)
    return scenario, scenario.replace_during_faults(new)


if __name__ == "__main__":
    for app in sorted(APPS.iterdir()):
        build(app.name)
