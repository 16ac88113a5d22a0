"""Wagtail, Gitea and a static site, from their first deployment to a restore on a new server and their removal.

The commands come from the manual, and none is `systemctl`. Rollouts are shorter, and Wagtail gets longer timeouts for
overloaded machines. Visitors pause from the start of a shutdown until the gateway's port is open, and during the
restore. None of their requests may fail.
"""

import os
import re
import shlex
import sys
from contextlib import contextmanager

import pytest
from lab import HERE, HOST, eventually, manual, run
from test_getting_started import QUICK_ROLLOUTS

CURL = f"curl -ksS --fail-with-body --resolve {HOST}:443:127.0.0.1"
PASSWORD = "correct-horse-7"


def documented(*section):
    return re.sub(r"\w+\.example\.com", HOST, manual(*section))


def append(machine, path, text):
    machine.sh(f"printf '%s\\n' {shlex.quote(text)} >> {path}")


class Site:
    """The steps that all applications share."""

    def __init__(self, lab, namespaces, pages, *docker_options):
        lab.image = os.environ["KENGER_TEST_POSTGRESQL_IMAGE"]
        self.lab = lab
        self.namespaces = namespaces
        self.pages = pages
        self.docker_options = docker_options
        self.machine = lab.init(lab.add_server(*docker_options))

    def sh(self, script, **options):
        return self.machine.sh(script, timeout=600, **options)

    def get(self, path="/"):
        return self.lab.get(self.machine, path=path)

    def shows(self, text):
        eventually(f"the site shows {text}", lambda: text in self.get(), self.get)

    def for_each(self, command):
        for namespace in self.namespaces:
            self.sh(command.replace("shop", namespace))

    @contextmanager
    def visitors(self, *variables):
        wrapper = ["env", f"PAGES={' '.join(self.pages)}", "PAUSE_SECONDS=0.2", "TIMEOUT_SECONDS=150", *variables]
        with self.lab.load(self.machine, wrapper=wrapper) as bodies:
            yield
        assert bodies

    def restart(self):
        programs = f"pgrep --uid kenger-app-{self.namespaces[0]}"
        # The replaced version of Wagtail's files keeps serving its assets.
        replaced = self.sh("find /sys/fs/cgroup -path '*shop-files@v1.service/cgroup.procs' -exec cat {} +")
        before = set(self.sh(programs).split()) - set(replaced.split())
        self.for_each(manual("deploy", "Restart"))
        assert not before & set(self.sh(programs).split())

    def reboot(self):
        self.machine.power_off()
        with self.visitors("IS_BOOTING=1"):
            self.machine.boot()
            self.wait_for_health()

    def wait_for_health(self):
        eventually("all are healthy", lambda: self.sh("kenger app list").count(" healthy") == len(self.namespaces))

    def restore(self, files, put_back):
        old = self.machine
        old.sh("kengerctl backup kenger.backup; cp /etc/kenger/peer-secret .")
        old.cut_power()

        self.machine = self.lab.add_server(*self.docker_options)
        for name in ["kenger.backup", "peer-secret", *files]:
            old.send(f"/{name}", self.machine)
        output = self.sh(manual("recovery", "Restore a lost server"))
        self.sh("\n".join([put_back, *re.findall(r"^  (kenger deploy .*)", output, re.MULTILINE)]))

    def is_removed(self):
        assert self.machine.json("namespace list") == []
        assert HOST not in self.sh("kengerctl route list")
        assert self.sh("find /etc/kenger/apps /var/lib/kenger-deploy /var/lib/kenger-ports -type f") == ""
        assert self.sh("find /etc/systemd /var/lib /var/cache -name 'kenger-app-[a-z]*'") == ""
        self.sh(f"pgrep --uid kenger-app-{self.namespaces[0]}", code=1)


@pytest.fixture
def packages(tmp_path):
    """The machines cannot reach PyPI, so their virtual environments share this directory."""
    directory = tmp_path / "packages"
    pip = "-m pip install --quiet --no-deps --only-binary=:all: --python-version=3.11"
    run(sys.executable, *pip.split(), "--target", directory, "-r", HERE / "wagtail-requirements.txt", timeout=900)
    return directory


def test_wagtail(lab, packages):
    site = Site(lab, ["shop", "shop-files"], ["/", "/search/?query=home"], f"--volume={packages}:/opt/packages:ro")
    site.sh(manual("examples", "Prepare"))
    build_wagtail(site, "v1")
    site.sh(manual("examples", "Deploy").replace("--env-file", "--start-timeout 5m --env-file"))
    site.shows("release v1")
    site.for_each(f"{QUICK_ROLLOUTS} --health-timeout 10s")
    site.for_each(manual("deploy", "Reboot").replace("1m", "2m"))
    create_login = manual("examples", "Deploy", 1).replace("-- ", f"-- env DJANGO_SUPERUSER_PASSWORD={PASSWORD} ")
    site.sh(f"{create_login} --noinput --username ann --email ann@example.com")
    upload_image(site, "first")

    with site.visitors():
        change_and_break_wagtail(site)
        site.sh("kenger deploy shop --rollback --version v1")
        assert "release v1" in site.get()
        site.restart()
        upload_image(site, "restarted")
    site.reboot()
    with site.visitors():
        upload_image(site, "rebooted")
        site.sh(manual("examples", "Back up and restore"))

    put_back = f"{manual('examples', 'Prepare')}\n{manual('examples', 'Back up and restore', 1)}"
    site.restore(["shop.sql", "shop.tar"], put_back)
    with site.visitors():
        upload_image(site, "restored")
        assert "release v1" in site.get()
    site.sh(manual("examples", "Remove"))
    site.is_removed()


def build_wagtail(site, version):
    """Each version has another style sheet, and so another hash in its name."""
    site.sh(f"""mkdir -p /srv/shop/{version}; cd /srv/shop/{version}
        python3 -m venv --without-pip .venv
        echo /opt/packages > .venv/lib/python3.11/site-packages/shared.pth
        for name in gunicorn wagtail; do
            sed "1c#!$PWD/.venv/bin/python" /opt/packages/bin/$name > .venv/bin/$name
            chmod +x .venv/bin/$name
        done
        .venv/bin/wagtail start shop .
        echo '<p>release {version}</p>' >> home/templates/home/welcome_page.html
        echo '.{version} {{ color: red }}' >> shop/static/css/shop.css""")
    append(site, f"/srv/shop/{version}/shop/settings/production.py", manual("examples", "Prepare", 1))


def change_and_break_wagtail(site):
    build_wagtail(site, "v2")
    append(site, "/srv/shop/v2/home/models.py", "    motto = models.TextField(null=True)")
    site.sh("cd /srv/shop/v2; .venv/bin/python manage.py makemigrations home; rm -f db.sqlite3")
    output = site.sh(manual("examples", "Release a change"))
    assert "Applying home.0003" in output
    assert output.count("done, v2 has replaced v1") == 2
    assert "release v2" in site.get()

    # Its health check passes.
    site.sh("cd /srv/shop; cp -a v2 v3; sed -i 1s/v2/v3/ v3/.venv/bin/gunicorn v3/.venv/bin/wagtail")
    append(site, "/srv/shop/v3/search/views.py", "def search(request): raise KeyError('the index is missing')")
    assert "the index is missing" in site.sh("cd /srv/shop/v3; kenger deploy shop --version v3", code=76)


def upload_image(site, title):
    """Uploads through the admin pages, and waits for the worker to index it. Later visitors request its thumbnail."""
    admin = f"https://{HOST}/admin"
    curl = f"{CURL} --cookie jar --cookie-jar jar --header 'Origin: https://{HOST}'"
    post = f"{curl} -F csrfmiddlewaretoken=$(awk '/csrftoken/ {{ print $7 }}' jar)"
    site.sh(f"""rm -f jar
        /srv/shop/v1/.venv/bin/python -c 'from PIL import Image; Image.new("RGB", (640, 480)).save("{title}.png")'
        {curl} {admin}/login/
        {post} -F username=ann -F password={PASSWORD} {admin}/login/
        {post} -F title={title} -F file=@{title}.png {admin}/images/add/""")

    def find():
        return re.search(rf'/media/images/{title}[^"]+', site.sh(f"{curl} {admin}/images/?q={title}"))

    site.pages.append(eventually("the search finds the image", find)[0])
    site.sh(f"{CURL} --output thumbnail https://{HOST}{site.pages[-1]}")
    states = (
        "cd /; runuser -u postgres -- psql -Atc 'select distinct status from django_tasks_database_dbtaskresult' shop"
    )
    eventually("the worker has run all tasks", lambda: site.sh(states) == "SUCCESSFUL\n")


def test_gitea(lab):
    program = os.environ.get("KENGER_TEST_GITEA") or pytest.skip("Gitea is not installed")
    site = Site(lab, ["git"], ["/", "/ann/notes/raw/branch/main/log"], f"--volume={program}:/opt/gitea:ro")
    site.sh("mkdir -p /srv/git/v1 /srv/git/v2 /srv/git/v3")
    # Links, because a debug build needs seconds to hash the program.
    site.sh("cd /srv/git; ln -s /opt/gitea v1; ln -s /opt/gitea v2")
    site.sh("cd /srv/git; head -c 1M v1/gitea > v3/gitea; chmod +x v3/gitea")
    password = re.search("password is '(.*)'", site.sh(documented("examples", "Deploy Gitea")))[1]
    site.shows("Gitea")
    origin = f"https://ann:{password}@{HOST}"
    site.sh(f"""{CURL} --json '{{"name": "notes", "auto_init": true}}' {origin}/api/v1/user/repos""")
    pushed = []

    def push(line, version):
        pushed.append(line)
        site.sh(f"""cd $(mktemp -d)
            git clone -c http.sslVerify=false -c http.curloptResolve={HOST}:443:127.0.0.1 {origin}/ann/notes .
            echo {line} >> log; git add log; git -c user.name=Ann -c user.email=ann@example.com commit -m {line}
            git push""")
        assert site.get(site.pages[1]).split() == pushed
        assert re.findall(r"^git +(\S+)", site.sh("kenger app list"), re.MULTILINE) == [version]

    push("deployed", "v1")
    upgrade = manual("examples", "Upgrade Gitea")
    with site.visitors():
        assert "add --stop-first" in site.sh(f"{upgrade} --stop-first=false", code=76)
        site.sh(upgrade)
        push("changed", "v2")
        site.sh(manual("examples", "Back up and restore Gitea"))
        assert "v2 stays stopped" in site.sh(upgrade.replace("v2", "v3"), code=75)
        site.sh(manual("examples", "Upgrade Gitea", 1))
        push("broken", "v2")
        assert "v2 stays" in site.sh("kenger deploy git --rollback")
        site.sh("kenger deploy git --rollback --version v1")
        site.restart()
        push("restarted", "v1")
    site.reboot()
    with site.visitors():
        push("rebooted", "v1")
        site.sh(manual("examples", "Back up and restore Gitea"))

    site.restore(["git.tar"], manual("examples", "Back up and restore Gitea", 1))
    with site.visitors():
        push("restored", "v1")
    site.sh("kenger app remove git --purge --yes")
    site.is_removed()


def test_a_static_site(lab):
    site = Site(lab, ["docs"], ["/", "/guide/"])
    for version in ("v1", "v2", "v3", "v4"):
        site.sh(f"""mkdir -p /srv/docs/{version}; cd /srv/docs/{version}; mkdir guide static
            echo '<link rel="stylesheet" href="/static/site.css">release {version}' | tee index.html guide/index.html
            echo 'p {{ color: red }}' > static/site.css; echo secret > .env; ln -s /etc/passwd users""")
    site.sh(documented("examples", "Static files"))
    site.shows("release v1")
    site.for_each(QUICK_ROLLOUTS)
    site.for_each(manual("deploy", "Reboot"))
    assert {site.get("/.env"), site.get("/users")} == {"404 Not Found\n"}

    with site.visitors():
        assert "done, v2 has replaced v1" in site.sh("cd /srv/docs/v2; kenger deploy docs --version v2")
        assert "was rolled back" in site.sh("cd /srv/docs/v3; rm -r static; kenger deploy docs --version v3", code=76)
        empty_build = "cd /srv/docs/v4; rm -r *; kenger deploy docs --version v4"
        site.sh(f"{empty_build} | grep -m 1 'blocked before the first step'")
        assert "v4 is rolled back" in site.sh("kenger deploy docs --rollback")
        assert "release v2" in site.get()
        site.sh("kenger deploy docs --rollback --version v1")
        site.restart()
    site.reboot()

    site.sh("tar -cf docs.tar srv/docs")
    site.restore(["docs.tar"], "tar -xf docs.tar")
    assert "release v1" in site.get("/guide/")
    site.sh("kenger app remove docs --purge --yes")
    site.is_removed()
