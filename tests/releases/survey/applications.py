"""The eight applications: how each is deployed, what its users do, and two ordinary mistakes."""

# The class attributes are constants.
# ruff: noqa: RUF012

import base64
import hashlib
import json
import sqlite3
import subprocess
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from textwrap import dedent

from installs import TIMEOUT_SECONDS, from_npm, from_pypi
from launcher import environment, new_host
from visitors import BROWSER, HOST, Visitor

GUNICORN = "gunicorn==23.0.0"
PORT = 18000
USER = "alice"
PASSWORD = "correct-horse"
HTPASSWD = f"{USER}:{{SHA}}{base64.b64encode(hashlib.sha1(PASSWORD.encode()).digest()).decode()}\n"

Command = list[str | Path]


@dataclass
class Node:
    programs: Path
    home: Path
    #: The volume that both versions share, or an empty directory in the case `lost-data`.
    data: Path
    #: `stable`, `upgrade`, or the name of a mistake.
    case: str
    host: str = field(default_factory=new_host)
    variables: dict[str, str] = field(default_factory=dict)

    @property
    def address(self) -> str:
        return f"{self.host}:{PORT}"

    def environment(self) -> dict[str, str]:
        return environment(HOME=str(self.home), PYTHONPATH=str(self.home), **self.variables)

    def write(self, name: str, text: str) -> str:
        path = self.home / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(dedent(text))
        return str(path)

    def run(self, program: str, *arguments: str) -> None:
        with (self.home / "setup.log").open("a") as log:
            options = {"cwd": self.home, "env": self.environment(), "stdout": log, "stderr": log}
            subprocess.run([self.programs / program, *arguments], check=True, timeout=TIMEOUT_SECONDS, **options)

    def gunicorn(self, module: str) -> Command:
        return ["gunicorn", f"--bind={self.address}", "--threads=4", "--timeout=120", "--access-logfile=-", module]


class Application:
    name: str
    versions: tuple[str, str]
    dependencies: tuple[str, ...] = ()
    mistakes: tuple[str, str]
    health_path: str
    headers = BROWSER
    #: What every visitor requests anonymously, with a string that the response contains.
    pages: dict[str, str]

    def install(self, version: str) -> Path:
        return from_pypi(self.name, version, *self.dependencies)

    def deploy(self, node: Node) -> Command:
        """Prepares the node's files and variables, and returns its command."""
        raise NotImplementedError

    def seed(self, owner: Visitor) -> None:
        """Creates data through the stable node, unless `deploy` has done so."""

    def use(self, user: Visitor, number: int) -> None:
        """Logs in and writes, as some visitors do."""

    def change_by_get(self, user: Visitor) -> None:
        """Sends a GET that changes data, as a single client does."""


def configure_django(node: Node, base_module: str) -> None:
    node.variables["DJANGO_SETTINGS_MODULE"] = "deployed"
    if node.case != "lost-allowed-hosts":
        node.variables["ALLOWED_HOSTS"] = f"{HOST},localhost"

    node.write("public/health", "ok")
    settings = f"""
        import os
        from {base_module} import *
        DEBUG = SESSION_COOKIE_SECURE = CSRF_COOKIE_SECURE = False
        SECRET_KEY = "survey"
        ALLOWED_HOSTS = os.environ.get("ALLOWED_HOSTS", "localhost").split(",")
        DATABASES = dict(default=dict(ENGINE="django.db.backends.sqlite3", NAME="{node.data}/site.db"))
        MIDDLEWARE = ["whitenoise.middleware.WhiteNoiseMiddleware", *MIDDLEWARE]
        STATIC_ROOT = "{node.home}/static"
        WHITENOISE_ROOT = "{node.home}/public"
    """
    node.write("deployed.py", settings)


class Wagtail(Application):
    """A Django CMS, with the site that `wagtail start` creates."""

    name = "wagtail"
    versions = ("6.3.4", "6.4.1")
    dependencies = (GUNICORN, "django==5.1.9", "whitenoise==6.9.0")
    mistakes = ("lost-allowed-hosts", "lost-assets")
    health_path = "/health"
    pages = {"/": "Home", "/about/": "About", "/news/": "News", "/search/?query=news": "/news/"}

    def deploy(self, node: Node) -> Command:
        node.run("wagtail", "start", "cms", ".")
        configure_django(node, "cms.settings.production")
        node.run("django-admin", "migrate")
        if node.case != "lost-assets":
            node.run("django-admin", "collectstatic", "--no-input")

        if node.case == "stable":
            script = f"""
                from django.contrib.auth.models import User
                from home.models import HomePage
                User.objects.create_superuser("{USER}", password="{PASSWORD}")
                for title in ["About", "News"]:
                    HomePage.objects.get(slug="home").add_child(instance=HomePage(title=title))
            """
            node.run("django-admin", "shell", "-c", dedent(script))
        return node.gunicorn("cms.wsgi")

    def use(self, user: Visitor, number: int) -> None:
        user.submit("/admin/login/", username=USER, password=PASSWORD)
        user.open("/admin/")
        user.submit("/admin/redirects/add/", old_path=f"/old-{number}", redirect_link=f"http://{HOST}/news/")


class Dpaste(Application):
    """A Django pastebin. Every GET of a snippet increments its view counter."""

    name = "dpaste"
    versions = ("3.0", "3.1")
    dependencies = (
        GUNICORN,
        "django==2.2.28",
        "whitenoise==5.3.0",
        "pygments==2.11.2",
        "six==1.17.0",
        "django-csp==3.7",
    )
    mistakes = ("lost-migration", "lost-data")
    health_path = "/health"
    pages = {"/": "<form", "/about/": "dpaste", "/Xk3f": "hello", "/Xk3f/raw": "hello"}

    def deploy(self, node: Node) -> Command:
        configure_django(node, "dpaste.settings.base")
        if node.case != "lost-migration":
            node.run("django-admin", "migrate")

        if node.case == "stable":
            script = "from dpaste.models import Snippet; Snippet(secret_id='Xk3f', content='hello').save()"
            node.run("django-admin", "shell", "-c", script)
        return node.gunicorn("dpaste.wsgi")

    def use(self, user: Visitor, number: int) -> None:
        user.submit("/", content=f"print({number})", lexer="python", expires="never")
        user.open("/history/")

    def change_by_get(self, user: Visitor) -> None:
        # The author uses up one of the two views of a one-time snippet.
        url = user.post_form("/api/", content="a secret", lexer="python", expires="onetime", format="url").text
        user.open("/" + url.strip().rpartition("/")[2])


class IHateMoney(Application):
    """A Flask application for shared budgets. All data is behind a login."""

    name = "ihatemoney"
    versions = ("6.1.4", "6.1.5")
    dependencies = (GUNICORN,)
    mistakes = ("lost-data", "lost-secret-key")
    health_path = "/healthcheck"
    pages = {"/": "<form", "/mobile": "Mobile", "/password-reminder": "<form"}

    def deploy(self, node: Node) -> Command:
        settings = f"""
            SQLALCHEMY_DATABASE_URI = "sqlite:///{node.data}/budget.db"
            SESSION_COOKIE_SECURE = False
            MAIL_SUPPRESS_SEND = True
            {"" if node.case == "lost-secret-key" else "SECRET_KEY = 'survey'"}
        """
        node.variables["IHATEMONEY_SETTINGS_FILE_PATH"] = node.write("settings.cfg", settings)
        return node.gunicorn("ihatemoney.wsgi")

    def seed(self, owner: Visitor) -> None:
        owner.post_form("/api/projects", name="flat", id="flat", password=PASSWORD, contact_email="alice@example.com")

    def use(self, user: Visitor, number: int) -> None:
        user.submit("/authenticate", id="flat", password=PASSWORD)
        user.submit("/flat/members/add", name=f"Member {number}", weight="1")
        user.open("/flat/")

    def change_by_get(self, user: Visitor) -> None:
        # Creates the demo project.
        user.open("/demo")


class Datasette(Application):
    """Read-only pages and JSON for the SQLite files in a directory."""

    name = "datasette"
    versions = ("0.64.8", "0.65.1")
    mistakes = ("lost-data", "lost-assets")
    health_path = "/-/versions.json"
    pages = {"/": "trees", "/city/trees": "Oak", "/city/trees/2": "Elm", "/city/trees.json?_shape=array": "Oak"}

    def deploy(self, node: Node) -> Command:
        if node.case == "stable":
            with closing(sqlite3.connect(node.data / "city.db")) as database:
                database.executescript("""
                    CREATE TABLE trees (id INTEGER PRIMARY KEY, species TEXT);
                    INSERT INTO trees (species) VALUES ('Oak'), ('Elm'), ('Ash');
                """)

        for file in node.data.glob("*.db"):
            (node.home / file.name).symlink_to(file)
        node.write("metadata.json", json.dumps({"title": "Open data", "extra_css_urls": ["/static/site.css"]}))
        if node.case != "lost-assets":
            node.write("static/site.css", "h1 { color: green }")
        return ["datasette", "serve", ".", f"--host={node.host}", f"--port={PORT}"]


class Isso(Application):
    """The API for a blog's comments. Browsers may call it only from the origins in the setting `host`."""

    name = "isso"
    versions = ("0.12.6.*", "0.13.0")
    dependencies = (GUNICORN, "werkzeug==2.0.3", "setuptools==75.8.0")
    mistakes = ("lost-data", "lost-origin")
    health_path = "/info"
    # Isso connects to the blog when it starts, so this is a loopback address.
    blog = "http://127.0.0.1:18001"
    headers = BROWSER | {"Accept": "*/*", "Origin": blog, "Referer": f"{blog}/"}
    pages = {"/js/embed.min.js": "isso", "/?uri=%2Fhello": "Well said", "/?uri=%2Ftravel": "Well said"}

    def deploy(self, node: Node) -> Command:
        settings = f"""
            [general]
            dbpath = {node.data}/comments.db
            host = {"http://localhost:18001" if node.case == "lost-origin" else self.blog}
            [guard]
            enabled = false
        """
        node.variables["ISSO_SETTINGS"] = node.write("isso.cfg", settings)
        return node.gunicorn("isso.run")

    def seed(self, owner: Visitor) -> None:
        for post in ["hello", "travel"]:
            owner.post_json(f"/new?uri=%2F{post}", text="Well said", title=post)

    def use(self, user: Visitor, number: int) -> None:
        comment = json.loads(user.post_json("/new?uri=%2Fhello", text=f"Comment {number}").text)
        user.open(f"/id/{comment['id']}?plain=1")
        user.post_json("/id/1/like")


class Pypiserver(Application):
    """A package index with public downloads and authenticated uploads."""

    name = "pypiserver"
    versions = ("2.2.0", "2.3.2")
    dependencies = ("passlib==1.7.4",)
    mistakes = ("lost-data", "lost-passwords")
    health_path = "/health"
    headers = {"User-Agent": "pip/24.0", "Accept": "*/*"}
    pages = {"/simple/billing/": "billing-1.0", "/packages/billing-1.0.tar.gz": "source", "/simple/mailer/": "mailer"}

    def deploy(self, node: Node) -> Command:
        passwords = node.write("htpasswd", "" if node.case == "lost-passwords" else HTPASSWD)
        flags = [f"--interface={node.host}", f"--port={PORT}", f"--passwords={passwords}", "--disable-fallback", "-v"]
        return ["pypi-server", "run", *flags, node.data]

    def seed(self, owner: Visitor) -> None:
        self.upload(owner, "billing-1.0")
        self.upload(owner, "mailer-1.0")

    def use(self, user: Visitor, number: int) -> None:
        self.upload(user, f"billing-2.{number}")
        self.upload(user, f"mailer-2.{number}")

    def upload(self, user: Visitor, release: str) -> None:
        body = (
            '--part\r\nContent-Disposition: form-data; name=":action"\r\n\r\nfile_upload\r\n'
            f'--part\r\nContent-Disposition: form-data; name="content"; filename="{release}.tar.gz"\r\n\r\nsource\r\n'
            "--part--\r\n"
        )
        user.authorize(USER, PASSWORD)
        user.call("POST", "/", body, {"Content-Type": "multipart/form-data; boundary=part"})


class JsonServer(Application):
    """A REST API for a JSON file. If the file is missing, it creates one with sample data."""

    name = "json-server"
    versions = ("0.16.3", "0.17.4")
    mistakes = ("lost-data", "lost-routes")
    health_path = "/"
    headers = {"User-Agent": "okhttp/4.12.0", "Accept": "application/json"}
    pages = {"/api/products": "Lamp", "/api/products/2": "Desk", "/api/products?_page=1&_limit=10": "Lamp"}

    def install(self, version: str) -> Path:
        return from_npm(self.name, version)

    def deploy(self, node: Node) -> Command:
        if node.case == "stable":
            products = [{"id": 1, "name": "Lamp"}, {"id": 2, "name": "Desk"}]
            (node.data / "db.json").write_text(json.dumps({"products": products, "orders": []}))

        node.variables["NO_UPDATE_NOTIFIER"] = "1"
        routes = [] if node.case == "lost-routes" else ["--routes", node.write("routes.json", '{"/api/*": "/$1"}')]
        return ["json-server", f"--host={node.host}", f"--port={PORT}", *routes, node.data / "db.json"]

    def use(self, user: Visitor, number: int) -> None:
        order = json.loads(user.post_json("/api/orders", productId=2).text)
        user.open(f"/api/orders/{order['id']}")


class Radicale(Application):
    """A CalDAV server, with calendars to which anyone may subscribe."""

    name = "radicale"
    versions = ("3.4.1", "3.5.4")
    mistakes = ("lost-rights", "lost-passwords")
    health_path = "/.web/"
    headers = {"User-Agent": "Thunderbird/128.0", "Accept": "*/*"}
    pages = {f"/{USER}/events/": "Meeting", f"/{USER}/rooms/": "Meeting"}

    def deploy(self, node: Node) -> Command:
        rights = f"""
            [owner]
            user: {USER}
            collection: .*
            permissions: RrWw
            [subscribers]
            user: .*
            collection: {USER}/[^/]+
            permissions: i
        """
        rights_flags = ["--rights-type=from_file", f"--rights-file={node.write('rights', rights)}"]
        passwords = node.write("htpasswd", "" if node.case == "lost-passwords" else f"{USER}:{PASSWORD}\n")
        return [
            "radicale",
            "--config=",
            f"--server-hosts={node.address}",
            f"--storage-filesystem-folder={node.data}",
            "--auth-type=htpasswd",
            "--auth-htpasswd-encryption=plain",
            f"--auth-htpasswd-filename={passwords}",
            *([] if node.case == "lost-rights" else rights_flags),
        ]

    def seed(self, owner: Visitor) -> None:
        owner.authorize(USER, PASSWORD)
        for calendar in self.pages:
            owner.call("MKCALENDAR", calendar)
            self.add_event(owner, calendar, "first")

    def use(self, user: Visitor, number: int) -> None:
        user.authorize(USER, PASSWORD)
        user.call("PROPFIND", f"/{USER}/events/", headers={"Depth": "1"})
        user.open(f"/{USER}/events/first.ics")
        self.add_event(user, f"/{USER}/events/", f"event-{number}")

    def add_event(self, user: Visitor, calendar: str, uid: str) -> None:
        event = f"BEGIN:VEVENT\r\nUID:{uid}\r\nDTSTART:20300101T100000Z\r\nSUMMARY:Meeting\r\nEND:VEVENT\r\n"
        body = f"BEGIN:VCALENDAR\r\nVERSION:2.0\r\n{event}END:VCALENDAR\r\n"
        user.call("PUT", f"{calendar}{uid}.ics", body, {"Content-Type": "text/calendar"})


APPLICATIONS = [Wagtail(), Dpaste(), IHateMoney(), Datasette(), Isso(), Pypiserver(), JsonServer(), Radicale()]
