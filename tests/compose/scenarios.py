"""Records the snapshots that `kenger-release` takes in these tests, and turns them into its text scenarios.

`docs/development/container-releases.md` has the commands.
"""

import json
import os
import re
import sys
from pathlib import Path

DIRECTORY = os.environ.get("KENGER_RECORD_SNAPSHOTS")
#: Other fields are left out if they are empty, false or zero.
DEFAULTS = {
    "kind": "replica",
    "freshness": "unknown",
    "required": True,
    "scale": 1,
    "replicas": None,
}


def current_file():
    return Path(DIRECTORY).resolve() / f".{os.getpid()}"


def recording_service():
    """Returns the settings with which the service `release` records."""
    if not DIRECTORY:
        return {}
    current_file().parent.mkdir(parents=True, exist_ok=True)
    current_file().touch()
    current_file().chmod(0o666)
    return {"environment": {"KENGER_TEST_SNAPSHOTS": "/snapshots"}, "volumes": [f"{current_file()}:/snapshots"]}


def save(test):
    if DIRECTORY and current_file().exists() and (entries := current_file().read_text()):
        current_file().with_name(f"{test.replace('/', '')}.jsonl").write_text(entries)
        current_file().write_text("")


def renumber(text, pattern, template, order=list):
    """Numbers the values that differ from run to run."""
    values = order(dict.fromkeys(re.findall(pattern, text)))
    return re.sub(pattern, lambda match: template.format(values.index(match[0]) + 1), text)


def normalize(text):
    _, _, first = json.loads(text.splitlines()[0])
    text = text.replace(first["project"]["name"], "shop")
    text = re.sub(rf'(?<!"order":)(?<!"advised":)"{re.escape(first["namespace"]["name"])}\b', '"shop', text)
    text = re.sub(r'("(?:source|context|file|mount)":")/(?:[^"]*/)?', r"\1/srv/", text)
    text = re.sub(r"kenger-test(/|-\d+-)(debian-)?", "", text).replace("servers-sqlite:bookworm", "app")
    # The mount of the tests' code, and the few minutes that a test takes, are only noise.
    text = re.sub(r'\{"type":"bind","source":"/srv/apps"[^}]*\},?', "", text)
    text = re.sub(r'"run_minutes":\d+,', "", text)
    text = renumber(text, r"sha256:[0-9a-f]{64}", "image{}")
    text = renumber(text, r'(?<="hash":")[0-9a-f]{64}', "hash{}")
    text = renumber(text, r"[0-9a-f]{64}", "volume{}")
    text = renumber(text, r"\b(?:bookworm|latest|\d+)-[0-9a-f]{8}\b", "v{}")
    return renumber(text, r'(?<=_ms":)\d+', "{}", sorted)


def prune(value):
    if isinstance(value, list):
        return [prune(item) for item in value]
    if not isinstance(value, dict):
        return value

    def is_set(name, field):
        return field not in [None, DEFAULTS[name]] if name in DEFAULTS else bool(field)

    return {name: prune(field) for name, field in value.items() if is_set(name, prune(field))}


def entries_of(snapshot):
    """Returns the values by the beginnings of their lines."""
    project = snapshot["project"]
    del project["name"]
    entries = {f"service {name}": service for name, service in project.pop("services").items()}
    containers = {f"container {container.pop('name')}": container for container in snapshot.pop("containers")}
    records = {f"record {name}": record for name, record in snapshot.pop("records").items()}
    copied = {kind: {name: {} for name in project[kind]} for kind in ["configs", "secrets"] if project[kind]}

    entries = prune(entries | dict(sorted(containers.items())) | snapshot | records)
    # A config without a file is empty, but counts. No decision reads the volumes.
    entries["project"] = {kind: names | entries.get("project", {}).get(kind, {}) for kind, names in copied.items()}
    return entries


def difference(old, new):
    """Returns a JSON merge patch."""
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return new
    return {name: difference(old.get(name), new.get(name)) for name in new | old if old.get(name) != new.get(name)}


def scenario(path):
    yield f"== {path.stem.removeprefix('test_').replace('_', ' ').replace('[', ' [')}\n"
    looks = [json.loads(line) for line in normalize(path.read_text()).splitlines()]
    before = {"project": {}}
    for index, (process, arguments, snapshot) in enumerate(looks):
        entries = entries_of(snapshot)
        yield from (f"{start} {json.dumps(patch)}" for start, patch in difference(before, entries).items())
        before = entries

        # Only a dry run prints the plan of the first of two looks.
        is_first = any(later == process for later, _, _ in looks[index + 1 :])
        yield " ".join(["> kenger-release", *arguments[3:], *(["--dry-run"] if is_first else [])]) + "\n"


if __name__ == "__main__":
    for name in sys.argv[1:]:
        print(*scenario(Path(name)), sep="\n")
