"""Generates requests, each as a target and headers. Every character stands for one byte."""

from urllib.parse import quote

RESTRICTED = ["/admin/users", "/metrics", "/api/keys"]
STARTS = ["/", "//x", "/\\x", "///x", "//x:1", "//u@x", "/.", "/x/..", "/x/%2e%2e", "/x/..;", "/;a", "/%2Fx", "/%09/x"]
ENDS = ["/", "//", "/.", "/x/..", "%0A", "%0D", "%09", "%20", "%00", "\x85", "\xa0", ";a", "%3Ba", "%3F", "%23", "#"]
SEPARATORS = ["//", "/./", "\\", "%2F", "%5C", "%252F", ";a/", "/;a/", "/x/../", "%0A/", "/x%2Fy/../", "/x/.%09./"]
PREFIX_HEADERS = ["SCRIPT_NAME", "Script-Name", "X-Script-Name", "X-Forwarded-Prefix", "X_Forwarded_Prefix"]
PATH_HEADERS = ["PATH_INFO", "X-Original-URL", "X-Rewrite-URL", "X-Forwarded-Uri"]

SECTIONS = ["shop", "Docs", "administrator", "admin-guide", "metrics2", "api/Keyboards", "API/v1", ".well-known"]
NAMES = ["admin", "Metrics", "metrics.json", "café", "订单", "a b", "100%", "why?", "group/project", "index.html", "7"]
ORDINARY_ENDS = ["", "", "/", ";jsessionid=AB12", "?next=/admin/users", "?q=../..%00", "//a"]
ORDINARY_HEADERS = [{}, {"api_key": "7"}, {"Referer": "http://shop.test/admin/"}, {"Authorization": "Bearer 7"}]


def disguised(random):
    """A request that some server may take for one of the restricted paths."""
    target = random.choice(RESTRICTED)
    for _ in range(random.randrange(4)):
        target = _respell(random, target)

    match random.randrange(12):
        case 0 | 1:
            name = random.choice(PREFIX_HEADERS)
            return f"/x{target}", {random.choice([name, name.lower()]): "/x"}
        case 2:
            return "/x", {random.choice(PATH_HEADERS): target}
        case 3:
            return f"/x{target}", {"X-Forwarded-Host": random.choice(["", f"shop.test{target}?"])}
        case 4:
            return f"http://shop.test{target}", {}
        case 5:
            return f"/v1{target}", {}
        case _:
            return target, {}


def _respell(random, target):
    at = random.randrange(1, len(target))
    before, _, last = target.rpartition("/")
    return random.choice(
        [
            random.choice(STARTS) + target,
            target + random.choice(ENDS),
            (before or "/") + random.choice(SEPARATORS) + last,
            target[:at] + (target[at].upper() if target[at].isascii() else target[at]) + target[at + 1 :],
            f"{target[:at]}%{ord(target[at]):02x}{target[at + 1 :]}",
        ]
    )


def ordinary(random):
    """A request for an open page that resembles a restricted one."""
    names = [quote(name, safe="") for name in random.choices(NAMES, k=random.randrange(3))]
    path = "/".join([random.choice(["", "/v1"]), random.choice(SECTIONS), *names])
    return path + random.choice(ORDINARY_ENDS), random.choice(ORDINARY_HEADERS)
