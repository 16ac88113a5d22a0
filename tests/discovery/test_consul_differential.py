"""Sends the same random calls to a real Consul and to Kenger, and compares statuses, fields and when watches wake.

Each allowance names a row of the manual's list of differences. KENGER_TEST_SEEDS=4,5 runs other sequences.
"""

import os
import random
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from adapters import AdapterCluster
from consul_wire import Client, start_consul
from launcher import ROOT, eventually

SEEDS = os.environ.get("KENGER_TEST_SEEDS", "1,2,3").split(",")
STEPS = 60
KEYS = ["a", "a/", "a/b", "a/b/c", "ab", "b/%E5%90%8D"]
PREFIXES = ["a", "a/", "b/"]
# Difference: Identity. Each id has its own port.
SERVICES = {"web-1": ("web", 1), "web-2": ("web", 2), "job-1": ("job", 0), "job-2": ("job", 0), "db": ("db", 3)}
STATUSES = ["passing", "warning", "critical"]
# Difference: Indexes. Only the type of these fields is compared.
OPAQUE = {"CreateIndex", "ModifyIndex", "ContentHash"}
# Difference: Agents.
OPAQUE |= {"NodeID", "Revision", "DebugConfig", "Coord", "Stats", "NodeMeta"}
# Difference: Fields.
OPAQUE |= {"Proxy", "ServiceProxy", "Definition"}
OMITTED = {"lan_ipv4", "wan_ipv4", "consul-network-segment"}


def opaque_fields(item):
    fields = set(OPAQUE)
    # Difference: Agents.
    if "Node" in item and "Address" in item:
        fields.add("ID")
    if "ProtocolCur" in item:
        fields.add("Tags")
    if "consul" in [item.get("Service"), item.get("ServiceName")]:
        fields |= {"Meta", "ServiceMeta", "Address", "ServiceAddress"}
    # Difference: Output.
    if "CheckID" in item and not item["CheckID"].startswith("service:"):
        fields.add("Output")
    # Difference: Fields. Consul leaves these empty in agent/health.
    if item.get("Type") == "":
        fields |= {"Type", "ServiceTags"}
    return fields


def identity(item):
    if not isinstance(item, dict) or "Key" in item:
        return ""
    service = item.get("Service")
    return service["ID"] if isinstance(service, dict) else str([item.get(it) for it in ["CheckID", "ServiceID", "ID"]])


def differences(consul, kenger, path=""):
    """Difference: Fields. Kenger may have more fields, another order, and an empty value for null."""
    if isinstance(consul, dict) and isinstance(kenger, dict):
        is_record = any(name[0].isupper() for name in consul)
        for name in (consul.keys() | (set() if is_record else kenger.keys())) - OMITTED:
            if name not in consul or name not in kenger:
                yield f"{path}.{name}: only in {'Consul' if name in consul else 'Kenger'}"
            elif name not in opaque_fields(consul):
                yield from differences(consul[name], kenger[name], f"{path}.{name}")
            elif consul[name] is not None and type(consul[name]) is not type(kenger[name]):
                yield f"{path}.{name}: another type"
    elif isinstance(consul, list) and isinstance(kenger, list) and len(consul) == len(kenger):
        order = str if path.startswith("catalog/services.") else identity
        for pair in zip(sorted(consul, key=order), sorted(kenger, key=order), strict=True):
            yield from differences(*pair, f"{path}[]")
    elif consul != kenger and not (consul is None and kenger in [[], {}]):
        yield f"{path}: {consul!r} in Consul, {kenger!r} in Kenger"


def content(reply):
    is_json = reply.body and reply.headers["Content-Type"] == "application/json"
    # Difference: Errors. Their texts are not compared.
    if reply.status in [400, 404, 500]:
        return None
    return reply.json if is_json else reply.body


def compare(path, consul, kenger):
    if consul.status != kenger.status:
        return [f"{path}: {consul[:2]} in Consul, {kenger[:2]} in Kenger"]
    if consul.status < 500 and "X-Consul-Index" in consul.headers and "X-Consul-Index" not in kenger.headers:
        return [f"{path}: no index"]
    return list(differences(content(consul), content(kenger), path))


class Calls:
    def __init__(self, seed, host):
        self.random = random.Random(seed)
        self.host = host
        self.registered = set()

    def some(self, **options):
        """Returns about half of the options, each with one of its values."""
        return {name: self.random.choice(values) for name, values in options.items() if self.random.random() < 0.5}

    def write(self):
        """Returns method, path, body and query."""
        choice = self.random.choice
        if self.random.random() < 0.6:
            return "PUT", *self.write_service(choice(list(SERVICES)))

        query = self.some(cas=[0, "current", "current", 2**40], dc=["dc1", "dc1", "dc2"])
        put = "PUT", f"kv/{choice(KEYS)}", choice([b"", b"a", b"\xff"]), query | self.some(flags=[0, 7, 2**63])
        delete_tree = "DELETE", f"kv/{choice(PREFIXES)}", None, {"recurse": ""}
        return choice([put] * 6 + [("DELETE", f"kv/{choice(KEYS)}", None, query), delete_tree])

    def write_service(self, service):
        choice = self.random.choice
        # Difference: Errors. Only known ids are changed.
        action = choice(["register", "deregister", "maintenance", "report", "update"])
        if action == "register" or service not in self.registered:
            self.registered.add(service)
            # Difference: Repeated registrations. Each one has the same checks.
            query = self.some(**{"replace-existing-checks": ["true"]})
            return "agent/service/register", self.definition(service), query
        if action == "deregister":
            self.registered.remove(service)
            return f"agent/service/deregister/{service}", None, {}
        if action == "maintenance" or service == "db":
            query = {"enable": choice(["true", "false", "maybe"]), "reason": choice("ab")}
            return f"agent/service/maintenance/{service}", None, query

        # Difference: Output. It changes together with the status.
        verb, status = choice(list(zip(["pass", "warn", "fail"], STATUSES, strict=True)))
        if action == "report":
            return f"agent/check/{verb}/service:{service}", None, {"note": verb}
        return f"agent/check/update/service:{service}", {"Status": status, "Output": verb}, {}

    def definition(self, service):
        name, port = SERVICES[service]
        # Difference: Identity. The service is on the agent's host.
        fields = {"Name": name, "ID": service, "Port": port, "Address": self.host}
        if service != "db":
            # Difference: TTL checks. The first status is explicit.
            fields["Check"] = {"TTL": "1h", "Status": self.random.choice(STATUSES), **self.some(Name="ab", Notes="ab")}
        return fields | self.some(
            Tags=[["a"], ["b", "a"], []],
            Meta=[{"env": "a"}, {"env": "b", "zone": ""}],
            Weights=[{"Passing": 3, "Warning": 2}, {"Passing": 100, "Warning": 0}],
            EnableTagOverride=[False],
            TaggedAddresses=[{"wan": {"Address": self.host, "Port": 9}}],
        )

    def reads(self):
        choice = self.random.choice
        name = choice(["web", "web", "job", "db", "consul", "unknown"])
        service = choice(list(SERVICES))
        host = choice([self.host, self.host, "unknown"])
        filters = ["a in Service.Tags", "Service.Port != 1", "env in Service.Meta"]
        plain = [
            *(f"{path}/{name}" for path in ["health/checks", "agent/health/service/name"]),
            *(f"{path}/{service}" for path in ["agent/service", "agent/health/service/id"]),
            *(f"{path}/{host}" for path in ["catalog/node", "catalog/node-services", "health/node"]),
            *(f"catalog/{path}" for path in ["services", "nodes", "datacenters"]),
            *(f"agent/{path}" for path in ["services", "checks", "self", "members"]),
            f"health/state/{choice(['any', *STATUSES])}",
        ]
        return [
            *((path, {}) for path in self.random.sample(plain, 4)),
            (f"health/service/{name}", self.some(passing=["", "false"], tag="aB", filter=filters)),
            (f"catalog/service/{name}", self.some(tag="ab", dc=["dc1", "dc2"], stale=[""])),
            (f"kv/{choice(KEYS)}", self.some(raw=[""], consistent=[""])),
            (f"kv/{choice(['', *PREFIXES])}", choice([{"recurse": ""}, {"keys": ""}, {"keys": "", "separator": "/"}])),
        ]


def send(client, method, path, body, query):
    if query.get("cas") == "current":
        pairs = content(client.get(path))
        query = query | {"cas": pairs[0]["ModifyIndex"] if pairs else 0}
    return client.send(method, path, body, **query)()


def has_woken(client, path, query, before, waiting):
    """A watch may have timed out before the write, and then the next one must return immediately."""
    reply = waiting()
    if reply.revision == before.revision:
        reply = client.get(path, index=before.revision, wait="20ms", **query)
    return reply.revision != before.revision


@pytest.mark.parametrize("seed", SEEDS)
def test_random_calls_have_the_same_results(tmp_path, seed):
    watched = [("kv/a/b", {}), ("kv/a/", {"recurse": ""}), ("health/service/web", {}), ("health/service/db", {})]
    with AdapterCluster(tmp_path, "--consul-datacenter=dc1", size=1) as cluster, ThreadPoolExecutor(8) as pool:
        [host] = cluster.hosts
        clients = [Client(address, source=host) for address in [start_consul(cluster, host), cluster.api]]
        calls = Calls(seed, host)
        outcomes = set()

        def watch(client, path, query):
            before = client.get(path, **query)
            return client, path, query, before, client.send("GET", path, index=before.revision, wait="100ms", **query)

        def expect_same(path, query):
            # Consul's agent copies its changes to the catalog in the background.
            eventually(lambda: compare(path, *(client.get(path, **query) for client in clients)), [], 10)

        for step in range(STEPS):
            watches = [[watch(client, *target) for client in clients] for target in watched]
            write = calls.write()
            print(step, write)
            assert compare(write[1], *(send(client, *write) for client in clients)) == []
            for read in watched + calls.reads():
                expect_same(*read)

            for pair in watches:
                woken = list(pool.map(lambda one: has_woken(*one), pair))
                consul, path, query, before, _ = pair[0]
                has_changed = any(compare(path, before, consul.get(path, **query)))
                has_changed |= any(compare(path, consul.get(path, **query), before))
                # Difference: Indexes. Consul also wakes some watches whose result is the same, and any key
                # may wake the watch of an empty prefix.
                may_wake = has_changed or woken[0] or ("recurse" in query and before.status == 404)
                assert has_changed <= woken[1] <= may_wake, (path, woken, has_changed)
                outcomes.add(tuple(woken))
        assert outcomes >= {(True, True), (False, False)}


def test_the_manual_lists_the_same_differences():
    section = (ROOT / "docs/consul.md").read_text().split("## Intended differences")[1].split("\n## ")[0]
    allowed = re.findall(r"Difference: ([\w ]+)\.", Path(__file__).read_text())
    assert set(re.findall(r"^\| \*\*(.+?)\*\*", section, re.MULTILINE)) == set(allowed)
