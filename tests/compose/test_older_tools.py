"""`kenger-release` with the Compose of Debian 13, and with the scripts of releases 0.7 and 0.8."""

import json
from contextlib import closing

import pytest
from launcher import ROOT
from notes import DATABASE, Notes, alone, with_database, with_job
from stack import PREFIX, docker, run


def runs(notes, *services):
    return sorted(docker("inspect", "--format={{.Id}} {{.State.StartedAt}}", *notes.ids(*services)).splitlines())


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_an_unchanged_up_of_an_old_compose_replaces_nothing(kenger, old_compose, tmp_path, order):
    layout = with_job(with_database(deploy={"update_config": {"order": order}}))
    with closing(Notes(kenger, tmp_path, layout)) as notes:
        notes.start()
        database = runs(notes, "db")
        notes.edit("v2")
        with notes.visited():
            assert "is outdated" not in notes.release("--now")
            assert notes.compose("exec", "-T", "worker", "printenv", "NAME") == "v2"
            assert notes.read("schema") == ["v1", "v2"]
            released = runs(notes, "web", "worker")
            notes.compose("up", "-d")
            assert "is outdated" not in notes.release()
            assert runs(notes, "web", "worker") == released

            notes.layout = lambda web: layout(web) | {"db": DATABASE | {"environment": {"EDITED": "yes"}}}
            notes.edit("v3")
            assert "db is outdated" in notes.release("--now")
        assert runs(notes, "db") == database
        assert (notes.lost(), notes.failures) == (set(), [])


def test_an_old_compose_names_the_external_network_by_its_id(kenger, old_compose, tmp_path):
    with closing(Notes(kenger, tmp_path, alone(networks=["kenger", "private"]))) as notes:
        # Compose makes the first key the network mode, but the engine lists this name first.
        notes.sections["networks"]["private"] = {"name": f"a-{PREFIX}"}
        notes.start()
        notes.edit("v2")
        with notes.visited():
            for flags, name in [([], "v2"), (["--rollback"], "v1")]:
                notes.release(*flags)
                notes.expect(name)

            notes.layout = alone(networks=["private"])
            notes.edit("v3")
            assert "shares no network" in notes.release(code=76)
        networks = docker("inspect", "--format={{json .NetworkSettings.Networks}}", *notes.ids("web"))
        assert set(json.loads(networks)) == {PREFIX, f"a-{PREFIX}"}
        assert (notes.lost(), notes.failures) == (set(), [])


@pytest.mark.parametrize(("commit", "fields"), [("635748f5", {}), ("033bb8b8", {"build": "."})], ids=["0.7", "0.8"])
def test_the_script_of_an_earlier_release_releases_and_rolls_back(kenger, tmp_path, commit, fields):
    script = kenger.directory / "released-script"
    script.write_text(run("git", "show", f"{commit}:kenger-release", cwd=ROOT).stdout)
    with closing(Notes(kenger, tmp_path, alone("/data", **fields))) as notes:
        notes.start()
        notes.edit("v2")
        with notes.visited():
            for flags, name in [([], "v2"), (["--rollback"], "v1")]:
                run("sh", script, "web", *flags, cwd=notes.directory)
                notes.expect(name)
        assert (notes.lost(), notes.failures) == (set(), [])
