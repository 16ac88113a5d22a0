"""Releases real applications after earlier visitors, without traffic during the rollout. See README.md."""

import argparse
import hashlib
import json
import re
import shlex
import sqlite3
import sys
import tempfile
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import asdict, dataclass, field
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "support"))

from applications import APPLICATIONS, Application, Node
from installs import CACHE
from launcher import KENGER, PROXY_PORT, Cluster, eventually
from visitors import Visitor, find_faults

VISITORS = 6
# The number of visitors that also log in or write.
USERS = 2
PAUSE_SECONDS = 0.7
# A rollout plans its steps for the request rate of the last 20 seconds, which must not include the visitors.
QUIET_SECONDS = 30
HELD_SECONDS = 30
GIVE_UP_SECONDS = 300
POLL_SECONDS = 0.5
# results.json has all of them.
PRINTED_CHANGES = 5

# Starting applications takes most of the CPU time, and must not distort the latency in other rollouts.
STARTING = threading.Semaphore(2)


@dataclass
class Result:
    application: str
    case: str
    outcome: str = "error"
    seconds: int = 0
    had_share: bool = False
    verdict: str = ""
    suggestion: str = ""
    faults: list[tuple[str, str]] = field(default_factory=list)
    data_changes: list[str] = field(default_factory=list)

    @property
    def shown_by(self) -> str:
        kinds = {kind for kind, _ in self.faults}
        return next((kind for kind in ("status", "assets", "content", "cors") if kind in kinds), "")


def measure(application: Application, cluster: Cluster, result: Result, uses_suggestion: bool) -> None:
    gateway_host, _ = cluster.gateway("web")
    stable = start(cluster, application, application.versions[0], "stable")
    application.seed(Visitor(stable.address, application.headers))
    register(cluster, application, stable, "v1")
    cluster.ctl("policy", "set", "web", "--auto-rollout", "--wait")

    visit(application, f"{gateway_host}:{PROXY_PORT}")
    quiet_until = time.monotonic() + QUIET_SECONDS
    canary = start(cluster, application, application.versions[1], result.case)
    if uses_suggestion:
        result.suggestion = paste_suggestion(cluster)
    time.sleep(max(0, quiet_until - time.monotonic()))

    before = read_data(stable.data) | read_data(canary.data)
    register(cluster, application, canary, "v2")
    watch(cluster, result)
    after = read_data(stable.data) | read_data(canary.data)
    result.data_changes = [
        f"{key}: {before.get(key)} -> {after.get(key)}" for key in before | after if before.get(key) != after.get(key)
    ]

    stable_faults = find_faults(Visitor(stable.address, application.headers), application.pages)
    assert not stable_faults, f"the stable version is broken: {stable_faults}"
    result.faults = find_faults(Visitor(canary.address, application.headers), application.pages)
    if result.case == "upgrade":
        assert not result.faults, f"the upgrade is broken: {result.faults}"
        application.use(Visitor(canary.address, application.headers), VISITORS)


def start(cluster: Cluster, application: Application, version: str, case: str) -> Node:
    """Deploys a version, and waits until its health path returns 200."""
    data = cluster.directory / ("empty" if case == "lost-data" else "data")
    node = Node(application.install(version), cluster.directory / case, data, case)
    node.home.mkdir()
    node.data.mkdir(exist_ok=True)
    prober = Visitor(node.address, {})

    with STARTING:
        program, *arguments = application.deploy(node)
        process = cluster.spawn(case, node.programs / program, *arguments, cwd=node.home, env=node.environment())

        def health_status() -> int:
            if process.poll() is not None:
                raise RuntimeError(f"{version} has exited:\n{cluster.log_tail(case)}")
            return prober.send("GET", application.health_path).status

        eventually(health_status, 200)
    return node


def register(cluster: Cluster, application: Application, node: Node, version: str) -> None:
    flags = ["--static", f"--health-path={application.health_path}", f"-mversion={version}"]
    cluster.ctl("node", "register", "web", node.address, *flags)


def visit(application: Application, gateway: str) -> None:
    prober = Visitor(gateway, application.headers)
    eventually(lambda: prober.send("GET", next(iter(application.pages))).status, 200)

    for number in range(VISITORS):
        visitor = Visitor(gateway, application.headers, PAUSE_SECONDS)
        for path, text in application.pages.items():
            assert text in visitor.open(path).text, f"{path} lacks {text!r}"
        if number < USERS:
            application.use(visitor, number)

    application.change_by_get(Visitor(gateway, application.headers, PAUSE_SECONDS))


def paste_suggestion(cluster: Cluster) -> str:
    """Runs the command that the start of an earlier release suggests, unchanged. Returns it, if there is one."""
    cluster.ctl("rollout", "start", "web", "--to=earlier")
    eventually(lambda: cluster.call("upstream/rollout/list?ns=web")[0].get("now", {}).get("step_seconds"))
    found = re.search(r"^  kengerctl (.*)", cluster.ctl("rollout", "status", "web"), re.MULTILINE)
    cluster.ctl("rollout", "abort", "web")
    if not found:
        return ""

    cluster.ctl(*shlex.split(found[1]))
    return found[1]


def watch(cluster: Cluster, result: Result) -> None:
    """Follows the rollout until it has an outcome."""
    started = time.monotonic()
    last_unblocked = started
    outcome = ""
    while not outcome:
        time.sleep(POLL_SECONDS)
        listed = eventually(lambda: cluster.call("upstream/rollout/list?ns=web"))[0]
        rollout = listed["rollouts"][0]
        now = time.monotonic()
        result.had_share |= bool(rollout["share"])
        if rollout["state"] != "blocked":
            last_unblocked = now

        if rollout["state"] in ("done", "rolled_back"):
            outcome = rollout["state"].replace("_", " ")
        elif now - last_unblocked >= HELD_SECONDS:
            outcome = "held"
        elif now - started >= GIVE_UP_SECONDS:
            outcome = "gave up"

    result.outcome = outcome
    result.seconds = round(now - started)
    result.verdict = rollout["reason"] or listed.get("verdict", "")
    (cluster.directory / "status.json").write_text(json.dumps(listed, indent=2))
    (cluster.directory / "status.txt").write_text(cluster.ctl("rollout", "status", "web"))


def read_data(directory: Path) -> dict[str, object]:
    """Returns every cell of the SQLite databases, and a digest of every other file except caches and locks."""
    data: dict[str, object] = {}
    for file in sorted(directory.rglob("*")):
        name = str(file.relative_to(directory.parent))
        if file.suffix == ".db":
            with closing(sqlite3.connect(file)) as database:
                for (table,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
                    rows = database.execute(f'SELECT * FROM "{table}"')
                    for number, row in enumerate(rows, 1):
                        for (column, *_), value in zip(rows.description, row, strict=True):
                            data[f"{name} {table}[{number}].{column}"] = value
        elif file.is_file() and not re.search(r"\.Radicale\.(cache|lock)|\.db-(journal|wal|shm)$", name):
            data[name] = hashlib.sha256(file.read_bytes()).hexdigest()[:12]
    return data


def run(application: Application, case: str, kenger: Path, logs: Path, uses_suggestion: bool) -> Result:
    result = Result(application.name, case)
    directory = logs / f"{application.name}-{case}"
    directory.mkdir()
    try:
        with Cluster(directory, size=1, kenger=kenger) as cluster:
            measure(application, cluster, result, uses_suggestion)
    except Exception as error:
        traceback.print_exc()
        result.outcome = "error"
        result.verdict = str(error)

    print(f"{application.name}/{case}: {result.outcome}", file=sys.stderr)
    return result


def print_results(results: list[Result]) -> None:
    row = "{:<12} {:<19} {:<12} {:>7}  {:<10} {:<14} {}".format
    print(row("APPLICATION", "CASE", "OUTCOME", "SECONDS", "HAD SHARE", "SHOWN BY GETS", "DATA"))
    for result in results:
        share = "yes" if result.had_share else "no"
        data = "changed" if result.data_changes else "unchanged"
        print(row(result.application, result.case, result.outcome, result.seconds, share, result.shown_by or "-", data))

    for result in results:
        print(f"\n{result.application}/{result.case}: {result.verdict}")
        if result.suggestion:
            print(f"  pasted: {result.suggestion}")
        for _, fault in result.faults:
            print(f"  direct GET: {fault}")
        for change in result.data_changes[:PRINTED_CHANGES]:
            print(f"  data: {change}")


def print_totals(results: list[Result]) -> None:
    measured = [result for result in results if result.outcome != "error"]
    upgrades = [result for result in measured if result.case == "upgrade"]
    shown = [result for result in measured if result.shown_by]
    hidden = [result for result in measured if result.case != "upgrade" and not result.shown_by]

    print(f"\nupgrades done: {sum(result.outcome == 'done' for result in upgrades)} of {len(upgrades)}")
    for label, mistakes in [("mistakes that anonymous GETs show", shown), ("other mistakes", hidden)]:
        stopped = [result for result in mistakes if result.outcome in ("rolled back", "held")]
        early = sum(not result.had_share for result in stopped)
        print(f"{label}: {len(stopped)} of {len(mistakes)} stopped, {early} before the canary had a share")
    print(f"data unchanged: {sum(not result.data_changes for result in measured)} of {len(measured)}")
    print(f"runs that could not be measured: {len(results) - len(measured)}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("filter", nargs="?", default="", help="regular expression for APPLICATION/CASE")
    parser.add_argument("--kenger", type=Path, default=KENGER, help="the binary to measure")
    parser.add_argument("--jobs", type=int, default=8, help="number of concurrent runs (default: 8)")
    parser.add_argument("--suggested", action="store_true", help="name the checks that a rollout suggests")
    parser.add_argument("--install-only", action="store_true", help="install the applications, and exit")
    options = parser.parse_args()

    cases = [
        (application, case)
        for application in APPLICATIONS
        for case in ("upgrade", *application.mistakes)
        if re.search(options.filter, f"{application.name}/{case}")
    ]
    if not cases:
        parser.error(f"no case matches {options.filter!r}; try wagtail/upgrade")

    for application, _ in cases:
        for version in application.versions:
            application.install(version)
    if options.install_only:
        return 0

    logs = Path(tempfile.mkdtemp(prefix="run-", dir=CACHE))
    print(f"logs: {logs}", file=sys.stderr)
    with ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(lambda case: run(*case, options.kenger.resolve(), logs, options.suggested), cases))

    (logs / "results.json").write_text(json.dumps([asdict(result) for result in results], indent=2))
    print_results(results)
    print_totals(results)
    return int(any(result.outcome == "error" for result in results))


if __name__ == "__main__":
    sys.exit(main())
