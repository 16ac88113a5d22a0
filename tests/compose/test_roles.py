"""`kenger-release` takes each role from the Compose file, and rejects a release for which that says too little."""

import pytest
from launcher import eventually
from notes import COMPLETED, with_database
from parts import await_exit, name_of, part, runs, start_and_migrate, with_init
from stack import docker


def undeclared(web):
    services = with_init()(web) | {"worker": part(web), "seed": part(web, command="true")}
    services["init"]["restart"] = "on-failure"
    del services["worker"]["restart"], services["seed"]["restart"]
    return services


def test_a_release_that_would_guess_is_rejected_with_lines_that_make_it_work(start):
    notes = start_and_migrate(start, undeclared)
    notes.compose("rm", "--stop", "--force", "seed")
    before = runs(notes, "web", "worker", "init")
    notes.edit("v2")
    for flags in [["--dry-run"], ["--now"]]:
        output = notes.release(*flags, code=64)
        assert "Add one of these lines for init, seed, worker:" in output
    for line in ["restart: unless-stopped", 'restart: "no"', "service_completed_successfully", "profiles: [manual]"]:
        assert line in output
    assert runs(notes, "web", "worker", "init") == before

    def declared(web):
        services = undeclared(web)
        services["web"]["depends_on"] = {"init": COMPLETED}
        services["worker"]["restart"] = "unless-stopped"
        services["seed"]["profiles"] = ["manual"]
        return services

    notes.layout = declared
    notes.edit("v2")
    notes.release("--now")
    assert (notes.read("schema"), name_of(notes, "worker"), notes.ids("seed")) == (["v1", "v2"], "v2", set())


def test_a_service_without_a_role_that_does_not_change_is_left_alone(start):
    def layout(web):
        worker = part(web, environment={}, restart="on-failure")
        return with_database()(web) | {"worker": worker}

    notes = start(layout)
    before = runs(notes, "worker")
    notes.edit("v2")
    notes.release("--now")
    assert runs(notes, "worker") == before


@pytest.mark.parametrize("starter", ["up", "release"])
def test_a_running_one_shot_is_not_killed_and_a_removed_one_runs(start, starter):
    notes = start_and_migrate(start, with_init())
    notes.edit("v2", "slow migration")
    if starter == "up":
        notes.compose("up", "-d")
        notes.expect("v2")
    else:
        notes.release("--now")
    before = runs(notes, "web", "init")

    notes.edit("v3")
    assert "init-1 still runs" in notes.release("--now", code=73)
    assert runs(notes, "web", "init") == before

    docker("rm", "-f", *notes.ids("init"))
    notes.release("--now")
    eventually(lambda: notes.read("schema"), ["v1", "v3"])


def test_a_removed_one_shot_runs_also_with_an_unchanged_service(start):
    notes = start_and_migrate(start, with_init())
    before = runs(notes, "web", "init")
    notes.release()
    assert runs(notes, "web", "init") == before

    notes.compose("rm", "--force", "init")
    notes.release()
    await_exit(notes)
    assert (notes.read("schema"), runs(notes, "web")) == (["v1", "v1"], before[:1])
