"""Checks the contents of the Debian package in KENGER_TEST_DEB, which `cargo xtask dist --built` builds."""

import gzip
import os
import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
DEB = os.environ["KENGER_TEST_DEB"]
COMMANDS = ["kenger", "kengerctl"]


def run(*words):
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.fixture(scope="module")
def usr(tmp_path_factory):
    directory = tmp_path_factory.mktemp("package")
    run("dpkg-deb", "--extract", DEB, directory)
    assert sorted(path.name for path in directory.iterdir()) == ["etc", "usr"]
    return directory / "usr"


def test_files_belong_to_root_and_only_programs_are_executable():
    entries = [line.split() for line in run("dpkg-deb", "--contents", DEB).splitlines()]
    assert {entry[1] for entry in entries} <= {"0/0", "root/root"}
    special = {entry[5]: entry[0] for entry in entries if entry[0] not in ("drwxr-xr-x", "-rw-r--r--")}
    assert special == {
        "./etc/needrestart/restart.d/kenger-gateway.service": "-rwxr-xr-x",
        "./usr/bin/kenger": "-rwxr-xr-x",
        "./usr/bin/kengerctl": "lrwxrwxrwx",
    }


def test_needrestart_leaves_only_the_applications_alone(usr):
    rules = "/etc/needrestart/conf.d/kenger.conf"
    assert rules in run("dpkg-deb", "--info", DEB, "conffiles").split()

    # As needrestart reads and applies its rules.
    script = """use strict; my %nrconf; my $file = shift; eval do { local(@ARGV, $/) = $file; <> }; die $@ if $@;
        my $rules = $nrconf{override_rc};
        for my $unit (@ARGV) { print "$unit " if grep { $unit =~ /$_/ && !$rules->{$_} } keys %$rules }"""
    units = ["kenger-member.service", "kenger-gateway.service", "kenger-app-shop@v1.service"]
    assert run("perl", "-e", script, f"{usr.parent}{rules}", *units).split() == units[2:]


def test_the_package_depends_on_what_init_and_acme_need():
    depends = run("dpkg-deb", "--field", DEB, "Depends")
    assert {entry.split()[0] for entry in depends.split(",")} == {"libc6", "ca-certificates", "nftables"}


@pytest.mark.parametrize(
    ("installed", "member", "is_rejected"),
    [
        ("0.12.0-1", "active", True),
        ("0.9.0-1", "activating", True),
        ("0.12.0-1", "inactive", False),
        ("0.12.0-1", "failed", False),
        ("0.13.0-1", "active", False),
        ("1.0.0-1", "active", False),
    ],
)
def test_an_upgrade_from_before_0_13_needs_a_stopped_member(tmp_path, installed, member, is_rejected):
    run("dpkg-deb", "--control", DEB, tmp_path / "control")
    systemctl = tmp_path / "systemctl"
    systemctl.write_text(f"""#!/bin/sh
        [ "$*" = "is-active kenger-member.service" ] && echo {member} && [ {member} = active ]""")
    systemctl.chmod(0o755)

    # A private /run makes the script find systemd.
    private = ["unshare", "--map-root-user", "--mount"]
    if subprocess.run([*private, "true"], check=False).returncode != 0:
        pytest.skip("this user may not create namespaces")
    script = 'mount -t tmpfs tmpfs /run && mkdir -p /run/systemd/system && exec "$@"'
    result = subprocess.run(
        [*private, "sh", "-c", script, "sh", tmp_path / "control/preinst", "upgrade", installed],
        env={"PATH": f"{tmp_path}:{os.environ['PATH']}"},
        check=False,
        stderr=subprocess.PIPE,
        text=True,
    )

    assert result.returncode == int(is_rejected), result.stderr
    assert re.findall(r"systemctl (\w+) kenger-member", result.stderr) == (["stop", "start"] if is_rejected else [])


@pytest.mark.parametrize("command", COMMANDS)
def test_the_command_has_the_version_of_the_package(usr, command):
    version = run("dpkg-deb", "--field", DEB, "Version").rpartition("-")[0]
    assert run(usr / "bin" / command, "--version").split() == [command, version]


@pytest.mark.parametrize("name", ["kenger-member.service", "kenger-gateway.service"])
def test_the_unit_names_a_packaged_program_and_man_page(usr, name):
    unit = (usr / "lib/systemd/system" / name).read_text()
    assert (usr / re.search(r"^ExecStart=/usr/(\S+)", unit, re.MULTILINE)[1]).is_file()
    page = re.search(r"^Documentation=man:(\S+)\(1\)", unit, re.MULTILINE)[1]
    assert (usr / f"share/man/man1/{page}.1.gz").is_file()


@pytest.mark.parametrize(
    ("command", "typed", "completed"), [("kenger", "gat", "gateway"), ("kengerctl", "clu", "cluster")]
)
def test_the_command_has_completions(usr, command, typed, completed):
    script = f"""source "$0"; COMP_WORDS=({command} {typed}); COMP_CWORD=1
        _{command} {command} {typed} {command}; echo "${{COMPREPLY[@]}}" """
    assert run("bash", "-c", script, usr / "share/bash-completion/completions" / command).split() == [completed]
    assert (usr / f"share/zsh/vendor-completions/_{command}").read_text().startswith(f"#compdef {command}\n")
    assert f"complete -c {command} " in (usr / f"share/fish/vendor_completions.d/{command}.fish").read_text()


def test_man_pages_refer_to_each_other(usr):
    pages = {path.name.removesuffix(".1.gz"): path for path in (usr / "share/man/man1").iterdir()}
    text = "".join(gzip.decompress(path.read_bytes()).decode() for path in pages.values()).replace("\\-", "-")
    assert set(re.findall(r"(kenger[\w-]*)\(1\)", text)) | {"kenger"} == set(pages)
    assert "kengerctl-node-list" in pages
    assert "kenger-man-pages" not in pages


def test_a_man_page_keeps_the_lines_of_its_examples(usr):
    lines = [line.strip() for line in run("man", "--local-file", usr / "share/man/man1/kenger-serve.1.gz").splitlines()]
    assert "kenger serve --data-dir data --insecure-no-auth" in lines


def test_licenses_cover_the_program_and_its_libraries(usr):
    documents = usr / "share/doc/kenger"
    for name in ("LICENSE-APACHE", "LICENSE-MIT"):
        assert (documents / name).read_text() == (ROOT / name).read_text()
    third_party = gzip.decompress((documents / "THIRD-PARTY-LICENSES.gz").read_bytes()).decode()
    assert "Tokio Contributors" in third_party
    assert "Mozilla Public License" in third_party
    assert "turmoil" not in third_party, "only tests use it"
