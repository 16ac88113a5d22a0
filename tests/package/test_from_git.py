"""Installs the client and both SDKs by git URL with the lines of the manual, outside the checkout, and uses them."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys

import pytest
from builder import BUILD_TIMEOUT_SECONDS, BUILDS
from launcher import ROOT, TIMEOUT_SECONDS, Cluster, environment, new_host, wait_until

# It keeps the builds until a file of the work tree changes.
CACHE = BUILDS / "from-git"
SERVER_CRATES = {"openraft", "sled", "kenger_cluster", "kenger_gateway"}
SERVICE_PORT = 15800

RUST_MANIFEST = """\
[package]
name = "service"
edition = "2024"

{dependencies}
tokio = {{ version = "1", features = ["macros", "net", "rt-multi-thread"] }}
"""
RUST_PROGRAM = """\
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {{
    {example}

    // The conversions that programs used before `Port::new`.
    let from_literal: Port = 8080.try_into()?;
    let from_u16: Port = i64::from(8080_u16).try_into()?;
    assert_eq!([from_literal, from_u16], [Port::new(8080)?; 2]);
    Ok(())
}}
"""


def run(*words, cwd, **variables):
    variables = os.environ | {"CARGO_TARGET_DIR": CACHE / "target", "CARGO_PROFILE_DEV_DEBUG": "false"} | variables
    return subprocess.check_output(words, cwd=cwd, env=variables, text=True, timeout=BUILD_TIMEOUT_SECONDS)


def code_block(page, language, containing):
    blocks = re.findall(rf"```{language}\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    (block,) = (block for block in blocks if containing in block)
    return block


def command(page, containing, repository):
    (line,) = (line for line in code_block(page, "sh", containing).splitlines() if containing in line)
    return [word.replace("REPOSITORY", repository) for word in shlex.split(line, comments=True)]


def with_addresses(example, member, host):
    example = re.sub(r"127\.0\.0\.1:5\d00", "MEMBER", example)
    return example.replace("127.0.0.1", host).replace("8000", str(SERVICE_PORT)).replace("MEMBER", member.api)


@pytest.fixture(scope="module")
def repository():
    """The URL of a repository with the files of the work tree. That of the checkout would hide uncommitted changes."""
    directory = CACHE / "kenger.git"
    directory.mkdir(parents=True, exist_ok=True)

    def git(*words):
        # The user's settings may sign commits or run hooks.
        variables = environment(GIT_DIR=str(directory), GIT_CONFIG_NOSYSTEM="1")
        return subprocess.check_output(["git", *words], cwd=ROOT, env=variables, timeout=TIMEOUT_SECONDS)

    git("init", "--quiet", "--bare", "--initial-branch=main")
    git("--work-tree=.", "add", "--all")
    if git("--work-tree=.", "status", "--porcelain"):
        # `cargo install --git` would take the build of an earlier commit for a current one.
        shutil.rmtree(CACHE / "target", ignore_errors=True)
        git("--work-tree=.", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--message=test")
    return directory.as_uri()


@pytest.fixture
def member(tmp_path):
    with Cluster(tmp_path, size=1) as member:
        yield member


def assert_registered_while_it_runs(member, host, *program):
    """The program must run until its standard input ends."""

    def is_registered():
        return f"{host}:{SERVICE_PORT}" in member.ctl("node", "list")

    service = member.spawn("service", *program, stdin=subprocess.PIPE, cwd=member.directory)
    wait_until("the service is registered", lambda: service.poll() is not None or is_registered())
    assert service.poll() is None, member.log_tail("service")

    service.communicate(timeout=TIMEOUT_SECONDS)
    assert service.returncode == 0, member.log_tail("service")
    assert not is_registered()


def test_the_client_is_installed_without_the_server(repository, member, tmp_path):
    install = command("docs/install.md", "--no-default-features", repository)
    output = run(*install, "--debug", "--message-format=json", cwd=tmp_path, CARGO_INSTALL_ROOT=tmp_path)
    assert os.listdir(tmp_path / "bin") == ["kengerctl"]

    # Cargo also reports the crates that an earlier run has compiled.
    messages = [json.loads(line) for line in output.splitlines()]
    crates = {message["target"]["name"] for message in messages if message["reason"] == "compiler-artifact"}
    assert "kenger_sdk" in crates
    assert not crates & SERVER_CRATES

    # With an issued token, the client uses TLS.
    variables = environment(KENGER_ENDPOINTS=member.api, KENGER_TOKEN=member.token("operator", "admin"))
    write = [tmp_path / "bin/kengerctl", "config", "set", "shop.limit", "30"]
    subprocess.run(write, env=variables, check=True, timeout=TIMEOUT_SECONDS)
    assert member.ctl("config", "get", "shop.limit").strip() == "30"


def test_the_python_sdk_is_installed_by_git_url(repository, member, tmp_path):
    pages = ["docs/clients.md", "docs/install.md", "sdk/python/README.md"]
    (pip, *arguments), *others = (command(page, "git+REPOSITORY", repository) for page in pages)
    assert others == [[pip, *arguments]] * len(others)

    run(sys.executable, "-m", "venv", "venv", cwd=tmp_path)
    run(tmp_path / "venv/bin" / pip, *arguments, cwd=tmp_path)
    # The package index has an older `kengerkit`.
    (origin,) = tmp_path.glob("venv/lib/*/site-packages/kengerkit-*/direct_url.json")
    assert json.loads(origin.read_text())["url"] == repository

    host = new_host()
    example = with_addresses(code_block("docs/clients.md", "python", "registry.start()"), member, host)
    (tmp_path / "service.py").write_text(f"{example}\nimport sys\nsys.stdin.read()\n")
    assert_registered_while_it_runs(member, host, tmp_path / "venv/bin/python", "service.py")


def test_the_rust_sdk_is_a_git_dependency(repository, member, tmp_path):
    dependencies = code_block("docs/clients.md", "toml", "kenger-sdk").replace("REPOSITORY", repository)
    (tmp_path / "Cargo.toml").write_text(RUST_MANIFEST.format(dependencies=dependencies))

    host = new_host()
    example = with_addresses(code_block("docs/clients.md", "rust", "Port::new"), member, host)
    example, count = re.subn("// … serve .*", "std::io::read_to_string(std::io::stdin())?;", example)
    assert count == 1
    (tmp_path / "src").mkdir()
    (tmp_path / "src/main.rs").write_text(RUST_PROGRAM.format(example=example))

    # Like a user's project, it has the newest versions of the dependencies, and not those of Kenger's lock file.
    run("cargo", "build", cwd=tmp_path)
    assert_registered_while_it_runs(member, host, CACHE / "target/debug/service")
