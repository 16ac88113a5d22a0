"""One seeded schedule of faults, through a gateway and through nginx with a fixed list, for each way to register.

Each way has a service with one node, and one with two. The failed requests are compared after each step.
"""

import os
import random
import time
from collections import Counter
from contextlib import ExitStack

import registrars
from deployment import Deployment, get
from launcher import eventually
from servers import NameServer

SEED = int(os.environ.get("KENGER_AVAILABILITY_SEED", "1"))
STEPS = 40
REQUESTS = 10
# The interval of the health checks, and the second in which a node returns.
DETECTION_SECONDS = 2
# The longest wait for a lookup, which delays a check once when the name server falls silent.
LOOKUP_SECONDS = 2.25

NODE_STEPS = ["restart", "restart", "blip", "blip", "close", "sicken", "heal"]
REGISTRY_STATES = ["running", "running", "no quorum", "down", "hung"]
RESOLVER_STATES = [None, None, *NameServer.FAULTS]


class Node:
    def __init__(self, deployment, namespace, registrar):
        self.server = deployment.server(namespace)
        self._registrar = lambda: registrar(deployment, namespace, self.server.host)
        self._registration = deployment.enter_context(ExitStack())
        self.register()

    def register(self):
        self._registration.close()
        self._registration.enter_context(self._registrar())

    def begin(self, step):
        self.server.is_sick = step == "sicken"
        if step in ("restart", "blip", "close"):
            self.server.close()
        if step == "restart":
            self.register()

    def finish(self, step):
        if step != "close":
            self.server.open()


def set_registry(deployment, state):
    deployment.hang_file.unlink(missing_ok=True)
    running = {"no quorum": 1, "down": 0}.get(state, 3)
    for index in range(3):
        if index >= running and index in deployment.members:
            deployment.kill_member(index)
        if index < running and index not in deployment.members:
            deployment.start_member(index)

    if running == 3:
        deployment.start()
    if state == "hung":
        deployment.hang_file.touch()


def failures(addresses):
    return Counter(name for name, address in addresses.items() for _ in range(REQUESTS) if get(address) != name)


def test_a_gateway_fails_no_more_requests_than_nginx(tmp_path):
    with Deployment(tmp_path, size=3) as deployment:
        services = {}
        for registrar in registrars.ALL:
            for count in [1, 2]:
                name = f"{registrar.__name__.replace('_', '-')}-{count}"
                services[name] = [Node(deployment, name, registrar) for _ in range(count)]
        eventually(lambda: len(deployment.call("upstream/node/list")), 3 * len(registrars.ALL))
        gateway = deployment.start_gateway(*services)
        nginx = deployment.start_nginx({name: [node.server for node in nodes] for name, nodes in services.items()})

        schedule = random.Random(SEED)
        totals = Counter()
        worse = []
        for number in range(STEPS):
            if number % 4 == 0:
                registry = schedule.choice(REGISTRY_STATES)
                set_registry(deployment, registry)
            if number % 4 == 2:
                deployment.name_server.fault = schedule.choice(RESOLVER_STATES)

            step = schedule.choice(NODE_STEPS)
            position = schedule.choice([0, -1])
            for nodes in services.values():
                nodes[position].begin(step)
            # Both proxies see the fault.
            failures(gateway)
            failures(nginx)
            for nodes in services.values():
                nodes[position].finish(step)
            time.sleep(DETECTION_SECONDS + (LOOKUP_SECONDS if number % 4 == 2 else 0))

            ours = failures(gateway)
            theirs = failures(nginx)
            totals.update(gateway=ours.total(), nginx=theirs.total(), requests=len(services) * REQUESTS)
            situation = f"{number}: {step} {position}, registry {registry}, resolver {deployment.name_server.fault}"
            print(situation, dict(ours - theirs))
            if ours - theirs:
                worse.append(situation)

        print(dict(totals))
        assert 0 < totals["nginx"] < totals["requests"] / 2, "the schedule has outages, and mostly servers that work"
        assert not worse
