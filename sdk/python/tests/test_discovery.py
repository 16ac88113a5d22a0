"""The rules of `pick`, and feeds that real members rarely send."""

import contextlib
import json
import random
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import pytest
from conftest import LIMIT, TOKEN, error, free_port

from kengerkit import KengerClient, NoNodeError, ServerError, discovery
from kengerkit._views import feed as _feed

CONTRACT = Path(__file__).parents[2] / "contract"
CASES = json.loads((CONTRACT / "discovery/pick.json").read_text())
PICKS = 10_000


def event(name, revision, **fields):
    cluster = {} if name == "change" else {"cluster_id": "ours"}
    return f"event: {name}\ndata: {json.dumps({'revision': revision, **cluster, **fields})}\n\n".encode()


class Streams:
    """Stands in for the HTTP client, and gives one list of chunks to each request."""

    timeout = LIMIT
    members = ()

    def __init__(self, *streams):
        self.streams = iter(streams)
        self.headers = []

    @contextlib.contextmanager
    def stream(self, path, params, headers, timeout, **_):
        self.headers.append(headers)
        chunks = next(self.streams, [])
        yield SimpleNamespace(iter_content=lambda _: chunks)


def read(feed, ending):
    received = []
    with pytest.raises(ServerError, match=ending):
        feed.read(lambda name, data: received.append((name, data["revision"])) or True)
    return received


def wire_node(given):
    return {
        "id": given["port"],
        "host": "127.0.0.1",
        "port": given["port"],
        "status": "offline" if given.get("offline") else "online",
        "metadata": {"version": given["version"]} if "version" in given else {},
        "unhealthy": given.get("unhealthy", False),
        "weight": 0,
        "draining_weight" if given.get("draining") else "weight": given["weight"],
    }


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_picks_follow_the_contract(case, monkeypatch):
    namespace = {"name": "web", "rollout": case.get("rollout")}
    if "shares" in case:
        namespace["split"] = {"shares": case["shares"], "rules": case.get("rules", [])}
    nodes = list(map(wire_node, case["nodes"]))
    extensions = {"web": case.get("extension", {})}
    resources = [{"kind": "policy", "name": "web", "spec": case["policy"]}] if "policy" in case else []
    snapshot = event(
        "snapshot", 1, namespaces=[namespace], nodes=nodes, namespace_extensions=extensions, resources=resources
    )
    points = ((n + 0.5) / PICKS for n in range(PICKS))
    monkeypatch.setattr(discovery, "_random", SimpleNamespace(random=points.__next__))

    picks = Counter()
    with discovery.Discovery(Streams([snapshot]), "web", None) as view, contextlib.suppress(NoNodeError):
        exclude = [node for node in view.nodes if node.port in case.get("exclude", [])]
        picks.update(str(view.pick(exclude).port) for _ in range(PICKS))
    assert picks == case["picks"]


def test_events_can_be_cut_anywhere():
    text = ': hi\r\nevent: later\ndata: ?\n\nevent:change\r\ndata: {"a":\n: hi\ndata: "键"}\r\n\r\n'
    text += "event: change\ndata: {}\n"
    for size in (1, 2, 7, 1000):
        chunks = [text.encode()[at : at + size] for at in range(0, len(text.encode()), size)]
        assert list(_feed.parse_events(chunks)) == [("change", {"a": "键"})]


def test_the_size_of_an_event_is_bounded(monkeypatch):
    monkeypatch.setattr(_feed, "EVENT_BYTES_MAX", 100)
    with pytest.raises(ValueError, match="larger than 100"):
        list(_feed.parse_events([b"data: 1\n"] * 100))


def test_a_stream_resumes_without_gaps_or_repeats():
    http = Streams(
        [event("snapshot", 5)],
        [event("bookmark", 9)],
        [event("bookmark", 9), event("change", 5), event("change", 7), event("bookmark", 9)],
        [event("leader", 0, reason="it handed over")],
    )
    feed = _feed.Feed(http, "/", {})
    read(feed, "ended")
    read(feed, "ended")
    assert read(feed, "ended") == [("bookmark", 9), ("change", 7), ("bookmark", 9)]
    read(feed, "it handed over")
    assert [headers.get("Last-Event-ID") for headers in http.headers] == [None, "5", "5", "9"]


def test_an_invalid_event_leads_to_a_snapshot():
    http = Streams([event("snapshot", 5), b"event: change\ndata: {\n\n"])
    feed = _feed.Feed(http, "/", {})
    read(feed, "invalid event")
    read(feed, "ended")
    assert http.headers[1] == {"X-Kenger-Cluster": "ours", "X-Kenger-Keepalive-Ms": "1000"}


def test_another_cluster_counts_only_if_it_replaces_ours():
    http = Streams(
        [event("snapshot", 5)],
        [event("snapshot", 9, cluster_id="new")],
        [event("snapshot", 2, cluster_id="new", replaces=["ours"])],
    )
    feed = _feed.Feed(http, "/", {})
    read(feed, "ended")
    assert read(feed, "cluster replaces ours") == []
    assert read(feed, "ended") == [("snapshot", 2)]
    read(feed, "ended")
    assert http.headers[3] == {"X-Kenger-Cluster": "new", "Last-Event-ID": "2", "X-Kenger-Keepalive-Ms": "1000"}


def test_an_unavailable_registry_is_a_timeout(registry):
    registry.answers["watch"] = error(503, "no_leader")
    view = KengerClient([f"127.0.0.1:{free_port()}", registry.url], TOKEN, timeout=1).discover("web")
    with pytest.raises(TimeoutError, match="cannot load the namespace 'web'"):
        view.wait(0.2)
    with pytest.raises(NoNodeError, match="not loaded yet"):
        view.pick()
    view.close()
    assert list(view) == []


def test_wrong_arguments_are_rejected(registry):
    async def callback(_):
        pass

    client = KengerClient(registry.url, TOKEN)
    for name in ("", "a,b"):
        with pytest.raises(ValueError, match="one namespace"):
            client.discover(name)
    with pytest.raises(TypeError, match="async for"):
        client.config.watch(on_change=callback)


def test_a_changed_view_picks_as_a_new_one_does():
    seeded = random.Random(1)
    namespace = {"name": "web", "split": {"shares": {"v1": 75, "v2": 25}}}
    nodes = {}
    view = discovery._apply(None, {"namespaces": [namespace], "nodes": []})
    for node_id in range(1, 600):
        port = seeded.randrange(1, 200)
        changes = [{"type": "node_deleted", "id": nodes.pop(port)["id"]}] if port in nodes else []
        if seeded.random() < 0.7:
            given = {"port": port, "weight": seeded.randrange(3), "version": seeded.choice(["v1", "v2", "v3"])}
            nodes[port] = wire_node(given) | {"id": node_id}
            changes.append({"type": "node_put", "node": nodes[port]})
        view = discovery._apply(view, {"changes": changes})

    weights = Counter()
    for node in nodes.values():
        weights[node["metadata"]["version"]] += node["weight"]
    picks = Counter(view.balancer.pick((n + 0.5) / PICKS).port for n in range(PICKS))
    assert set(picks) <= set(nodes)
    for port, node in nodes.items():
        version = node["metadata"]["version"]
        share = namespace["split"]["shares"].get(version, 0) / 100
        assert picks[port] == pytest.approx(PICKS * share * node["weight"] / weights[version], abs=1)
