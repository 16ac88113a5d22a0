"""Stores restricted routes, which exist since release 0.5, and checks that a gateway enforces them."""

from __future__ import annotations

import base64

from front_door import HTTP_PORT, UPLOADED_HOST
from launcher import request
from member import Member

LOGIN = "ann:芝麻 open"
# Since release 0.6. Both users have the password "sésame".
HTPASSWD = """\
bcrypt:$2y$05$pEHVyG3sJ61vJznQ8haIJeJU.JiXkDyuY8u4.JKsw0nCX9j0u4NjW
apr1:$apr1$1RoL/es2$4KSfpgGSIJ2SmtDN1hl710
"""
# Since release 0.7, which accepts the user names of nginx.
NGINX_LOGIN = "o'neil:sésame"
# The namespace has no nodes, so this is the response to an admitted request.
ADMITTED = (503, "no_nodes")


def populate(member: Member) -> None:
    users = member.directory / "users.txt"
    users.write_text(f"{LOGIN}\n{NGINX_LOGIN}\n")
    htpasswd = member.directory / "htpasswd"
    htpasswd.write_text(HTPASSWD)
    page = member.directory / "sorry.html"
    page.write_text("<h1>抱歉 {{status}}</h1>")

    for path, flags in {
        "/password": [f"--password-file={users}"],
        "/inside": ["--allow-from=127.0.0.0/8"],
        "/outside": ["--allow-from=192.0.2.0/24,2001:db8::/32"],
        "/rate": ["--rate=1/h", "--burst=1"],
        "/maintenance": ["--maintenance", f"--error-page={page}"],
        "/htpasswd": [f"--password-file={htpasswd}"],
        "/preview": ["--maintenance", "--maintenance-allow-from=127.0.0.0/8"],
        "/prefixed": ["--keep-proxy-header=x-forwarded-prefix"],
    }.items():
        member.ctl("route", "set", UPLOADED_HOST + path, "empty", "--allow-http", *flags)


def assert_enforced(gateway_host: str, is_since_0_6: bool, is_since_0_7: bool) -> None:
    gateway = f"{gateway_host}:{HTTP_PORT}"

    def get(path: str, login: str = "") -> tuple[int, str | None]:
        headers = {"Host": UPLOADED_HOST, "Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
        with request(gateway, "GET", path, headers=headers) as response:
            return response.status, response.getheader("X-Kenger-Gateway-Error")

    assert get("/password", LOGIN) == get("/inside") == get("/rate") == ADMITTED
    assert get("/password", "ann:wrong")[0] == 401
    assert get("/outside")[0] == 403
    assert get("/rate")[0] == 429
    assert get("/maintenance") == (503, "maintenance")
    if is_since_0_6:
        assert get("/htpasswd", "bcrypt:sésame") == get("/htpasswd", "apr1:sésame") == get("/preview") == ADMITTED
        assert get("/htpasswd", "apr1:wrong")[0] == 401
    if is_since_0_7:
        assert get("/password", NGINX_LOGIN) == get("/prefixed") == ADMITTED

    with request(gateway, "GET", "/maintenance", headers={"Host": UPLOADED_HOST, "Accept": "text/html"}) as response:
        assert response.read().decode() == "<h1>抱歉 503 Service Unavailable</h1>"
