"""Runs a seeded sequence of commands, and compares the machine with a model after each. $KENGER_SEED selects another.

A version that failed never returns unasked, and a failed command changes nothing.
"""

import json
import os
import random

from test_app import COMMAND, deploy, runs, serves, status, upload

SEED = int(os.environ.get("KENGER_SEED", "1"))


class Model:
    def __init__(self, machine):
        self.machine = machine
        # The name, code and variable of each version that a rollback may choose. The last one serves.
        self.good = [("v0", "v0", "")]
        self.is_restored = False
        self.has_just_failed = False
        # All machines see this failure, so a restart on one does not end it.
        self.has_aborted_a_rollout = False

    def push(self, *version):
        self.good.append(version)
        self.has_aborted_a_rollout = False
        self.is_restored = False

    def release(self, name):
        deploy(self.machine, name, "--now")
        self.push(name, name, self.good[-1][2])

    def set(self, name):
        self.machine.sh(f"kenger app set shop SUFFIX=+{name} --version {name} --now")
        self.push(name, self.good[-1][1], f"+{name}")

    def restart(self, _):
        self.machine.sh("kenger app restart shop")

    def rollback(self, _):
        has_target = self.is_restored or len(self.good) > 1
        self.machine.sh("kenger deploy shop --rollback", code=0 if has_target else 66)
        if has_target and not (self.is_restored or self.has_just_failed or self.has_aborted_a_rollout):
            self.good.pop()
            self.is_restored = True

    def fail(self, name, flags, mode="good"):
        before = self.state()
        deploy(self.machine, name, f"-e SUFFIX=failed {flags}", mode, code=76)
        assert self.state() == before
        self.has_just_failed = True

    def crash(self, name):
        self.fail(name, "--now", "crashes")
        self.has_aborted_a_rollout = True

    def bad_migration(self, name):
        self.fail(name, "--before false")

    def interrupt(self, name):
        self.fail(name, "--before 'sleep 999' & until pgrep -fx 'sleep 999'; do sleep 0.1; done; kill -INT $!; wait $!")

    def kill(self, name):
        """The command dies during its rollout, which an operator then aborts. A CI step rolls back."""
        self.machine.start(f"kenger deploy shop --version {name} --dir {upload(self.machine, name)}").wait_for("step 1")
        self.machine.sh("kill -KILL $(pgrep -f '^kenger deploy'); kengerctl rollout abort shop")
        self.machine.sh("kenger deploy shop --rollback")
        self.is_restored = True

    def state(self):
        files = "/etc/kenger/apps/* /etc/systemd/system/kenger-app-*.service /var/lib/kenger-ports/*"
        return self.machine.sh(f"sha256sum {files}; ls /var/lib/kenger-deploy; pgrep --uid kenger-app-shop")

    def check(self):
        name, code, suffix = self.good[-1]
        assert self.machine.lab.get(self.machine) == code + suffix
        assert status(self.machine, "version") == name
        runs(self.machine, name)

        records = map(json.loads, self.machine.sh("awk 1 /var/lib/kenger-deploy/*").splitlines())
        recorded = {record["version"] for record in records if record["outcome"] not in ("failed", "reverted")}
        assert recorded == {name for name, *_ in self.good}


def test_a_random_sequence(machine):
    deploy(machine, "v0", COMMAND)
    machine.sh("kengerctl policy set shop --step-time 10m")
    serves(machine, "v0")

    model = Model(machine)
    others = [model.set, model.restart, model.crash, model.bad_migration, model.interrupt, model.kill]
    steps = [model.release] * 4 + [model.rollback] * 9 + others * 2
    random.Random(SEED).shuffle(steps)
    for number, step in enumerate(steps, 1):
        print(f"seed {SEED}, step {number}: {step.__name__}")
        if step != model.rollback:
            model.has_just_failed = False
        step(f"v{number}")
        model.check()
