"""`kengerctl config import`, and what clients read afterwards."""

import base64
import io
import json
import subprocess
import zipfile

import pytest
from launcher import fetch, request

METADATA = """\
metadata:
- appName: ''
  dataId: '007'
  desc: |-
    订单
    type: xml
  group: PAY
  type: json
"""
EXPORT = {"PAY/007": "{}", "PAY/shop.yml": "名: 1\r\n", ".metadata.yml": METADATA}


def zipped(files, method=zipfile.ZIP_DEFLATED):
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", method) as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return buffer.getvalue()


def exported(*pairs):
    items = [{"key": key, "flags": 3, "value": base64.b64encode(value).decode()} for key, value in pairs]
    return json.dumps(items).encode()


@pytest.fixture
def run(cluster, tmp_path):
    def run(content, *flags):
        (tmp_path / "export").write_bytes(content)
        return cluster.ctl("config", "import", tmp_path / "export", *flags).splitlines()

    return run


def test_a_nacos_export_keeps_contents_and_types(cluster, run):
    flag = "--nacos-namespace=moved"
    keys = ["+ nacos/moved/PAY/007", "+ nacos/moved/PAY/shop.yml"]
    assert run(zipped(EXPORT), flag, "--dry-run") == [*keys, "2 added, 0 replaced, 0 unchanged (dry run)"]
    assert run(zipped(EXPORT), flag)[:-1] == keys
    for name, kind in [("007", "json"), ("shop.yml", "yaml")]:
        with request(cluster.api, "GET", f"/nacos/v1/cs/configs?tenant=moved&group=PAY&dataId={name}") as response:
            assert (response.read().decode(), response.headers["Config-Type"]) == (EXPORT[f"PAY/{name}"], kind)

    repacked = {f"export\\{name}": content for name, content in EXPORT.items()} | {"export/": "", "__MACOSX/._a": ""}
    assert run(zipped(repacked, zipfile.ZIP_STORED), flag) == ["0 added, 0 replaced, 2 unchanged"]
    older = {"PAY/shop.yml": EXPORT["PAY/shop.yml"], ".meta.yml": "PAY.shop~yml.app=shop\r\n"}
    assert run(zipped(older), flag) == ["0 added, 0 replaced, 1 unchanged"]

    # Windows writes the folder's name in its code page.
    for files, count in [(older, 1), (EXPORT, 2)]:
        windows = zipped({f"NAME\\{name}": content for name, content in files.items()} | {"NAME\\desktop.ini": ""})
        for folder in [b"NAME", "配置".encode("gbk")]:
            assert run(windows.replace(b"NAME", folder), flag) == [f"0 added, 0 replaced, {count} unchanged"]


def test_a_consul_export_replaces_only_on_request(cluster, run):
    export = exported(("moved/", b""), ("moved/binary", b"\xff"), ("moved/text", b"a"))
    cluster.ctl("config", "set", "consul/moved/text", "edited")
    assert run(export, "--dry-run")[-1].endswith("(dry run; replacing needs --overwrite)")
    assert run(export, "--dry-run", "--overwrite")[-1].endswith("(dry run)")
    with pytest.raises(subprocess.CalledProcessError, match="status 73"):
        run(export)
    *_, replaced, summary = run(export, "--overwrite")
    assert (replaced, summary.partition(" (revision ")[0]) == (
        "~ consul/moved/text",
        "2 added, 1 replaced, 0 unchanged",
    )

    listed = fetch(cluster.api, "/v1/kv/moved/?recurse")
    assert [(it["Value"], it["Flags"]) for it in json.loads(listed)] == [(None, 3), ("/w==", 3), ("YQ==", 3)]
    for same in [export, export.decode().encode("utf-16"), listed]:
        assert run(same) == ["0 added, 0 replaced, 3 unchanged"]


def test_a_bad_file_changes_nothing_and_names_the_cause(cluster, run, capfd):
    before = cluster.ctl("config", "list", "-o", "json")
    good = ("a", b"a")
    for content, cause in [
        (b"", "empty"),
        (exported(good)[:-1], "line 1"),
        (b'[{"key": "a"}]', "`value`"),
        (b'[{"key": "a", "value": "?"}]', "base64"),
        (exported(good, good), "twice"),
        (exported(good, ("", b"")), "empty"),
        (exported(good, ("large", b"x" * 300_000)), '"large": a value must have at most'),
        (exported(*((str(number), b"") for number in range(10_001))), "the limit is 10000"),
        (zipped(EXPORT)[:-30], "cannot read the zip file"),
        (zipped(EXPORT, zipfile.ZIP_STORED).replace(b"007{}", b"007[]"), "checksum"),
        (zipped(EXPORT, zipfile.ZIP_BZIP2), "Deflate"),
        (zipped(EXPORT | {"../a": ""}), "GROUP/DATA_ID"),
        (zipped(EXPORT | {"PAY/gbk": "订单".encode("gbk")}), "UTF-8"),
        (zipped(EXPORT | {".metadata.yml": "metadata: [a]"}), ".metadata.yml: line 1"),
        (zipped({".metadata.yml": METADATA}), "missing"),
        (zipped({f"PAY/{number}": "x" * 250_000 for number in range(70)}), "the limit is 16777216"),
        (zipped({"PAY/bomb": bytes(65 << 20)}), "maximum size"),
    ]:
        with pytest.raises(subprocess.CalledProcessError, match="status 64"):
            run(content)
        assert cause in capfd.readouterr().err
    assert cluster.ctl("config", "list", "-o", "json") == before
