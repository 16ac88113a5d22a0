"""Each deployment follows the links of its runtime, environment and data again."""

import re
import sys
from pathlib import Path

from lab import Machine, manual
from test_app import COMMAND, STATE, deploy, serves, upload
from test_habits import CURRENT, ROLLBACK, deploy_link, switch_link, values, warnings

# The application appends $SUFFIX to its responses.
LAUNCHER = '#!/bin/sh\nSUFFIX=-{} exec python3 app.py "$@"\n'
WITH_RUNTIME = "PATH=/opt/runtime/bin:$PATH kenger deploy shop --version v1 --dir /srv/shop/v1 -- launch"
PROJECT = """
[project]
name = "shop"
version = "1"
scripts = { serve = "shop:serve" }

[build-system]
requires = ["uv_build"]
build-backend = "uv_build"
"""


def install_launcher(machine: Machine, root: str, link: str) -> None:
    """Installs a program that shows the name of its root in each response, and points the link there."""
    machine.write(f"{root}/bin/launch", LAUNCHER.format(Path(root).name))
    machine.sh(f"chmod +x {root}/bin/launch; ln -sfn {root} {link}")


def test_a_link_to_a_runtime(machine: Machine) -> None:
    install_launcher(machine, "/opt/20", "/opt/runtime")
    upload(machine, "v1")
    assert warnings(machine.sh(WITH_RUNTIME)) == []

    install_launcher(machine, "/opt/22", "/opt/runtime")
    restart = machine.sh("kenger app restart shop")
    serves(machine, "v1-20")
    assert warnings(deploy(machine, "v2", "--now")) == []
    assert machine.lab.get(machine) == "v2-22"
    assert "/opt/runtime/bin/launch now leads to /opt/22/bin/launch, but v1 keeps /opt/20/bin/launch" in restart

    machine.sh("rm -r /opt/20")
    machine.reboot()
    serves(machine, "v2-22")
    listed = machine.sh("kengerctl backup saved; kenger restore saved --dry-run")
    assert "-- /opt/runtime/bin/launch" in listed

    install_launcher(machine, "/opt/24", "/opt/runtime")
    assert warnings(machine.sh("kenger app set shop A=1 --now")) == []
    serves(machine, "v2-22")


def test_a_link_to_a_runtime_that_ends_with_the_login(machine: Machine) -> None:
    install_launcher(machine, "/opt/20", "/opt/runtime")
    upload(machine, "v1")
    machine.sh(f"{WITH_RUNTIME}; rm /opt/runtime")
    assert warnings(machine.sh("kenger app set shop A=1 --now")) == []

    [warning] = warnings(deploy(machine, "v2", "--now"))
    assert "/opt/runtime/bin/launch leads to no program for this version, so it runs /opt/20/bin/launch" in warning
    serves(machine, "v2-20")
    assert warnings(deploy(machine, "v3", "--now")) == []


def test_a_program_beside_the_directory_that_cannot_be_executed(machine: Machine) -> None:
    for version in ("v1", "v2"):
        machine.write(f"/srv/shop/{version}/bin/launch", LAUNCHER.format(version))
        upload(machine, f"{version}/web")
    command = "kenger deploy shop --now --version {0} --dir /srv/shop/{0}/web"
    machine.sh(f"chmod +x /srv/shop/v1/bin/launch; {command.format('v1')} -- ../bin/launch")

    machine.sh(re.findall("`(chmod .*)`", machine.sh(command.format("v2"), code=64))[0] + " /srv/shop/v2/bin/launch")
    machine.sh(command.format("v2"))
    serves(machine, "v2/web-v2")


def test_an_environment_that_is_a_link(machine: Machine) -> None:
    for version, root, mode in [("v1", "a", "good"), ("v2", "b", "good"), ("v3", "c", "crashes")]:
        install_launcher(machine, f"/srv/envs/{root}", f"{upload(machine, version, mode)}/.venv")
    assert warnings(deploy(machine, "v1", "-- .venv/bin/launch") + deploy(machine, "v2", "--now")) == []
    assert machine.lab.get(machine) == "v2-b"

    machine.sh(ROLLBACK)
    deploy(machine, "v3", "--now", "crashes", code=76)
    machine.reboot()
    serves(machine, "v1-a")


def test_a_directory_that_the_releases_share(machine: Machine) -> None:
    machine.sh("mkdir -p /srv/shop/shared/storage; echo photo > /srv/shop/shared/storage/1.jpg")
    for version in ("v1", "v2"):
        machine.sh(f"ln -s ../shared/storage {upload(machine, version)}/storage")
    flags = f"-e UPLOADS={CURRENT}/storage -e CODE={CURRENT}/app.py --before 'echo https://example.com/$V/current'"
    output = deploy_link(machine, "v1", f"{flags} {COMMAND}")
    [stored] = values(machine, "UPLOADS")

    output += deploy_link(machine, "v2")
    machine.sh("rm -r /srv/shop/v1")
    assert machine.sh(f"kenger app run shop cat {stored}/1.jpg") == "photo\n"
    assert values(machine, "UPLOADS CODE") == ["/srv/shop/shared/storage", "/srv/shop/v2/app.py"]
    assert warnings(output) == []


def test_a_deployment_from_above_the_link(machine: Machine) -> None:
    switch_link(machine, "v1")
    command = f"cd /srv/shop; kenger deploy shop --now {{}} -- env --chdir {CURRENT} python3 app.py"
    flag = re.findall("`(--dir .*)`", machine.sh(command.format("--version v1"), code=64))[0]
    assert warnings(machine.sh(command.format(f"--version v1 {flag}"))) == []

    deploy_link(machine, "rejected", mode="crashes", code=76)
    machine.reboot()
    serves(machine, "v1")


def test_a_restart_after_the_link_was_switched(machine: Machine) -> None:
    deploy_link(machine, "v1", COMMAND)
    assert warnings(machine.sh("kenger app restart shop")) == []

    switch_link(machine, "v2")
    [warning] = warnings(machine.sh("kenger app restart shop"))
    assert warning.startswith(f"{CURRENT} now leads to /srv/shop/v2, but v1 keeps /srv/shop/v1")
    serves(machine, "v1")
    machine.sh(warning.split("to release that: ")[1].replace("NEW", "v2 --now"))
    serves(machine, "v2")

    # The link stays at v2, which is first older than the running version, and then newer.
    deploy(machine, "v3", "--now")
    assert warnings(machine.sh("kenger app restart shop")) == []
    machine.sh("kenger app rollback shop --version v1")
    assert warnings(machine.sh("kenger app restart shop")) == []
    serves(machine, "v1")


def test_a_state_directory_that_is_a_link(machine: Machine) -> None:
    deploy(machine, "v1", f"--stop-first {COMMAND}")
    machine.sh(f"touch {STATE}/data; mv {STATE} /mnt/shop; ln -s /mnt/shop {STATE}")
    output = deploy(machine, "v2", code=73)
    assert f"{STATE} is a symbolic link to /mnt/shop" in output
    for command in ("restart shop", "run shop true"):
        assert "bind mount" in machine.sh(f"kenger app {command}", code=73)
    assert machine.lab.get(machine) == "v1"

    entry = re.findall("`(.*?)`", output)[0]
    machine.sh(f"rm {STATE}; mkdir {STATE}; echo '{entry}' >> /etc/fstab; mount {STATE}")
    assert warnings(deploy(machine, "v2")) == []
    assert machine.sh(f"kenger app run shop ls {STATE}") == "data\n"

    # The link is no obstacle where systemd accepts it, as it does with this setting.
    drop_ins = "/etc/systemd/system/kenger-app-shop@.service.d"
    machine.write(f"{drop_ins}/own.conf", "[Service]\nStateDirectory=\nEnvironment=STATE_DIRECTORY=/mnt/shop\n")
    machine.sh(f"umount {STATE}; rmdir {STATE}; ln -s /mnt/shop {STATE}; systemctl daemon-reload")
    deploy(machine, "v3")
    serves(machine, "v3")


def test_an_editable_project_in_a_copied_environment(machine: Machine) -> None:
    machine.copy(Path(sys.executable).with_name("uv"), "/usr/local/bin/uv")
    directory = upload(machine, "v1")
    machine.write(f"{directory}/pyproject.toml", PROJECT)
    machine.write(f"{directory}/src/shop/__init__.py", "import runpy\ndef serve(): runpy.run_path('app.py')")
    machine.sh(f"cd {directory}; uv sync --offline")
    assert warnings(deploy(machine, "v1", "-- uv run --offline --no-sync serve")) == []

    commands = {"v2": "", "v3": "-- .venv/bin/python app.py", "v4": "-- .venv/bin/serve"}
    for version, command in commands.items():
        machine.sh(f"cp -a /srv/shop/v1 /srv/shop/{version}")
        error = deploy(machine, version, f"--now {command}", code=64)
        assert re.search(f" /srv/shop/v1.*Delete /srv/shop/{version}/.venv and create it again", error)
        assert "python -m" not in error

    # With corrected scripts, only the .pth file is left.
    machine.sh("cp -a /srv/shop/v1 /srv/shop/v5; sed -i s,/v1/,/v5/, /srv/shop/v5/.venv/bin/serve")
    assert "shop.pth names /srv/shop/v1" in deploy(machine, "v5", "--now -- .venv/bin/serve", code=64)

    machine.sh("cp -a /srv/shop/v1 /srv/shop/v6; cd /srv/shop/v6; rm -r .venv; uv sync --offline")
    assert warnings(deploy(machine, "v6", "--now")) == []


def test_an_application_that_reads_the_configuration(machine: Machine) -> None:
    deploy(machine, "v1", COMMAND)
    machine.sh("kengerctl config set shop.color blue")
    read = "kenger app run shop kengerctl config get shop.color"
    machine.sh(read, code=77)

    machine.sh(manual("deploy", "Read the configuration"))
    assert "blue" in machine.sh(read)
    deploy(machine, "v2", f"--now {COMMAND}")
    assert "blue" in machine.sh(read)
    serves(machine, "v2")
