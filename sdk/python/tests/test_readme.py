"""The examples in the README and in `docs/clients.md` run as they are, apart from addresses."""

import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import LIMIT, FakeRegistry, free_port, ok
from launcher import wait_until

PAGES = [Path(__file__).parents[1] / "README.md", Path(__file__).parents[3] / "docs/clients.md"]
TEXT = "".join(page.read_text(encoding="utf-8") for page in PAGES)
EXAMPLES = re.findall(r"```python\n(.*?)```", TEXT, re.DOTALL)


@pytest.mark.parametrize("number", range(len(EXAMPLES)))
def test_an_example_runs(registry: FakeRegistry, tmp_path: Path, number: int) -> None:
    entry = {"id": 1, "key": "request_limit", "value": 100}
    registry.answers = {"search": ok({"items": [entry], "total": 1}), "update": ok(entry)}
    port = str(free_port())
    example = tmp_path / "example.py"
    text = EXAMPLES[number].replace("http://127.0.0.1:5000", registry.url).replace("8000", port)
    example.write_text(text, encoding="utf-8")
    is_server = "app.run(" in text
    with subprocess.Popen([sys.executable, example], stdout=subprocess.PIPE, text=True) as process:
        if is_server:
            wait_until("the service is registered", lambda: registry.nodes)
            process.send_signal(signal.SIGTERM)
        output, _ = process.communicate(timeout=LIMIT)
    assert process.returncode == (-signal.SIGTERM if is_server else 0)
    if "registry.start()" in text:
        assert registry.count("register") == 1
        assert not registry.nodes
    else:
        assert output == "100\n"
