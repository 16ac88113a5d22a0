"""One server runs for a year, with no command but those that notifications ask for. xtask/README.md has the method."""

import re
import time
from contextlib import ExitStack
from datetime import datetime, timedelta

from lab import HOST, eventually
from year import MB, Calendar, Disk, Internet

# Certificates last 90 days, and are renewed after 60.
VALID_DAYS_MIN = 28
RENEWALS = 5
TOKEN_TTL = "140d"
# As docs/access.md asks. Clients reread a token file after one second.
TOKEN_REREAD_SECONDS = 3

# About twice what a debug build needs.
MEMORY_MAX_BYTES = 128 * MB
DISK_MAX_BYTES = 200 * MB
OPEN_FILES_MAX = 100
NOTIFICATIONS_MAX = 100
BACKUPS_KEPT = 7
# With a delay of one second, the webhook also hears of restarts. Nothing in this year justifies these problems.
FALSE_ALARMS = {"certificate_expired", "clock_skew", "gateway_foreign", "member_warning"}

# Replaces a value of 100 kB. Options for curl may follow.
STORE_REPORT = """printf '{"key": "report", "value": "%s"}' $(head -c 75000 /dev/urandom | base64 -w0) |
    curl -sSf --json @- --oauth2-bearer $(cat /etc/job.token) -o /dev/null http://127.0.0.1:5000/api/config/update"""
# A line for each process: kB of memory without mapped files, and open files.
MEASURE = """for pid in $(pgrep -x kenger); do
    memory=$(grep RssAnon /proc/$pid/status | tr -dc 0-9)
    echo ${memory:-0} $(ls /proc/$pid/fd | wc -l)
done 2>/dev/null"""


def test_a_year_without_an_operator(lab):
    with Site(lab) as site:
        site.live_until(40)
        site.reboot()
        site.live_until(90)
        package_upgrade(site)
        site.live_until(110)
        ca_outage_and_a_token_that_is_replaced_in_time(site)
        site.live_until(190)
        full_disk(site)
        site.live_until(250)
        token_expires_while_the_operator_is_away(site)
        site.live_until(300)
        # A rejected token stays listed for five real minutes, or until the member restarts.
        site.reboot()
        site.live_until(365)
        review(site)


def package_upgrade(site):
    def programs():
        return set(site.machine.sh("pgrep -f '^/usr/bin/kenger (serve|gateway)'", code=None).split())

    before = programs()
    site.machine.install("KENGER_TEST_DEB_NEXT")
    eventually("member and gateway run the new program", lambda: len(programs() - before) == 2)


def ca_outage_and_a_token_that_is_replaced_in_time(site):
    """The renewal is due on about day 122, and the certificate expires 30 days later."""
    site.internet.ca_outage.touch()
    site.live_until(127)
    site.internet.announced("certificate_not_renewed")
    site.operator.follow(site.internet.announced("token_expiring"))
    site.live_until(143)
    site.internet.announced("certificate_not_renewed")

    # The operator can do nothing about the CA.
    site.internet.ca_outage.unlink()
    site.live_until(145)
    site.check_recovery("certificate_not_renewed")


def full_disk(site):
    """The disk is full when the renewal of about day 205 is due, and during a reboot."""
    site.disk.fill(free_bytes=Disk.SIZE_BYTES // 20)
    warning = site.internet.announced("disk_full")
    site.live_until(195)
    site.internet.announced("backup_failing")

    def member_stays_down():
        # This also takes the space that the member has reserved.
        site.disk.fill()
        site.machine.sh(STORE_REPORT, code=None)
        cannot_start = site.unit("kenger-member", "ExecMainStatus") == "75"
        return cannot_start and site.internet.open_problem("registry_unreachable")

    eventually("the disk stops the member, and the gateway says so", member_stays_down, site.internet.transcript)
    site.live_until(200, is_registry_usable=False)
    site.reboot()
    site.live_until(212, is_registry_usable=False)

    site.operator.follow(warning)
    site.internet.ended("disk_full", "registry_unreachable")
    site.live_until(215)
    site.check_recovery("backup_failing", "certificate_not_renewed")


def token_expires_while_the_operator_is_away(site):
    """The gateway's token expires on day 267, so the gateway misses the renewal of about day 274."""
    site.live_until(254)
    site.internet.announced("token_expiring")
    site.live_until(266)
    site.live_until(268, is_registry_usable=False)
    site.internet.announced("token_rejected")
    cut_off = site.internet.announced("gateway_cut_off")
    site.live_until(282, is_registry_usable=False)
    site.internet.announced("certificate_not_renewed")

    site.operator.follow(cut_off)
    site.internet.ended("gateway_cut_off")
    site.live_until(285)
    site.check_recovery("certificate_not_renewed")


def review(site):
    internet = site.internet
    eventually("all problems have ended", lambda: not internet.open_problems(), internet.transcript)
    assert {message["problem"]["code"] for message in internet.notifications()} & FALSE_ALARMS == set()
    assert len(internet.notifications()) <= NOTIFICATIONS_MAX

    assert len(site.expiries) == 1 + RENEWALS
    assert site.operator.changes() == ["token/create", "token/revoke", "token/create"]
    site.check_restarts()
    site.dismiss_visitors()

    def backups():
        return site.machine.sh("cd /var/backups/kenger; ls *Z.backup").split()

    def are_current(names):
        return len(names) <= BACKUPS_KEPT and re.search(r"(\d{4}-\d\d-\d\d)T", max(names))[1] >= yesterday

    yesterday = f"{site.calendar.now() - timedelta(days=1):%Y-%m-%d}"
    eventually("backups are written and deleted", lambda: are_current(backups()), backups)


def parse_time(text):
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


class Site:
    """The server of docs/getting-started.md, with visitors and a job that stores a report each week."""

    def __init__(self, lab):
        self.lab = lab
        self.calendar = Calendar(lab.directory / "calendar")
        self.disk = Disk(lab, lab.directory / "disk")
        self.internet = Internet(lab, self.calendar)
        self.machine = lab.add_machine(self.calendar.volume, *self.disk.volumes)
        self.operator = Operator(self)
        self.load = ExitStack()
        self.bodies = {}
        # When each certificate that was served expires.
        self.expiries = set()

    def __enter__(self):
        machine = self.machine
        self.calendar.install(machine)
        machine.copy(self.lab.directory / "acme.pem", "/var/tmp/acme.pem")
        machine.install()
        acme = f"--acme-agree-terms --acme-directory {Internet.ACME_DIRECTORY} --acme-directory-ca /var/tmp/acme.pem"
        machine.sh(f"kenger init {acme}")
        machine.sh(f"kengerctl webhook set {Internet.WEBHOOK} --events problems --delay 1s")
        # The tokens of `init` never expire.
        self.operator.give_the_gateway_a_token()
        machine.sh("systemctl restart kenger-gateway")
        machine.sh("kengerctl token create job --role read --write-config 'report*' > /etc/job.token")
        machine.sh("kengerctl config set report none")

        # Python's `time.sleep` fails under some releases of libfaketime, and the shop needs no date.
        machine.sh(
            f"cd {machine.upload('v1')} && kenger deploy shop --version v1 -- env -u LD_PRELOAD gunicorn app:app"
        )
        machine.sh(f"kengerctl route set {HOST} shop")
        self.operator.leave()

        self.admit_visitors()
        self.note_expiry()
        return self

    def __exit__(self, *error):
        print(f"==== day {self.calendar.day}\n{self.internet.transcript()}")
        return self.load.__exit__(*error)

    def admit_visitors(self):
        eventually("the site serves", self.is_served, self.visit)
        light = [*self.calendar.wrapper, "PAUSE_SECONDS=0.2"]
        self.bodies = self.load.enter_context(self.lab.load(self.machine, wrapper=light))

    def dismiss_visitors(self):
        """Fails if one of their requests has."""
        self.load.close()
        print(f"day {self.calendar.day}: responses since the boot: {self.bodies}")
        assert set(self.bodies) == {"v1"}

    def visit(self, days_ahead=0):
        return self.lab.get(self.machine, wrapper=self.calendar.wrapper_ahead(days_ahead))

    def is_served(self, days_ahead=0):
        return self.visit(days_ahead) == "v1"

    def live_until(self, last_day, is_registry_usable=True):
        """Turns the calendar day by day. A day waits for an overdue renewal, so a slow machine changes nothing."""
        for day in range(self.calendar.day + 1, last_day + 1):
            self.calendar.turn_to(day)
            assert self.visit() == "v1"
            if not is_registry_usable:
                continue

            if self.calendar.now() + timedelta(days=VALID_DAYS_MIN) > max(self.expiries):
                eventually("the renewal is done, or waits for its retry", self.has_tried_to_renew, self.certificate)
            if day % 7 == 0:
                self.machine.sh(f"{STORE_REPORT} --retry 5")
                self.check_bounds()

    def has_tried_to_renew(self):
        if self.is_served(days_ahead=VALID_DAYS_MIN):
            self.note_expiry()
            return True

        status = self.certificate()
        return status["failures"] > 0 and parse_time(status["next_order_at"]) > self.calendar.now()

    def note_expiry(self):
        self.expiries.add(parse_time(self.certificate()["certificate"]["not_after"]))

    def certificate(self):
        (status,) = self.machine.json("cert list")["certificates"]
        return status

    def check_recovery(self, *codes):
        assert self.is_served(days_ahead=VALID_DAYS_MIN), self.certificate()
        self.internet.ended(*codes)

    def unit(self, name, setting):
        return self.machine.sh(f"systemctl show --value --property={setting} {name}").strip()

    def reboot(self):
        self.check_restarts()
        self.dismiss_visitors()
        self.machine.reboot()
        self.admit_visitors()
        # systemd would kill an application that stays `activating`.
        eventually("the shop is ready", lambda: self.unit("kenger-app-shop@v1", "ActiveState") == "active")

    def check_restarts(self):
        for name in ("kenger-gateway", "kenger-app-shop@v1"):
            assert self.unit(name, "NRestarts") == "0", f"systemd had to restart {name}"

    def check_bounds(self):
        processes = [tuple(map(int, line.split())) for line in self.machine.sh(MEASURE).splitlines()]
        disk_bytes = self.disk.used_by_kenger_bytes()
        print(f"day {self.calendar.day}: {disk_bytes // MB} MB on disk; kB of memory and open files: {processes}")

        assert disk_bytes < DISK_MAX_BYTES
        assert sum(memory_kb for memory_kb, _ in processes) * 1000 < MEMORY_MAX_BYTES
        assert max(files for _, files in processes) < OPEN_FILES_MAX


class Operator:
    """Reads a notification, and does what its remedy says."""

    def __init__(self, site):
        self.site = site
        self.tokens = 0
        self.last_of_setup = None

    def leave(self):
        (self.last_of_setup,) = self.site.machine.json("history --limit 1")

    def changes(self):
        """Returns what the history shows for the operator's token since the setup."""
        history = reversed(self.site.machine.json("history --limit 1000"))
        later = [entry for entry in history if entry["id"] > self.last_of_setup["id"]]
        return [entry["action"] for entry in later if entry["actor"]["token"] == self.last_of_setup["actor"]["token"]]

    def follow(self, problem):
        remedy = problem["remedy"]
        actions = {
            "free_up_space": self.free_up_space,
            "replace_credentials": self.replace_credentials,
            "replace_token": self.replace_token,
        }
        actions[remedy["code"]](remedy["text"])

    def free_up_space(self, _):
        self.site.disk.junk.unlink()

    def replace_credentials(self, _):
        self.give_the_gateway_a_token()
        self.site.machine.sh("systemctl restart kenger-gateway")

    def replace_token(self, text):
        self.give_the_gateway_a_token()
        time.sleep(TOKEN_REREAD_SECONDS)
        self.site.machine.sh(re.search(r"`(kengerctl token revoke .+?)`", text)[1])

    def give_the_gateway_a_token(self):
        self.tokens += 1
        create = f"kengerctl -q token create edge-{self.tokens} --role gateway --keys --ttl {TOKEN_TTL}"
        self.site.machine.sh(f"token=$({create}); echo $token > /etc/kenger/gateway.token")
