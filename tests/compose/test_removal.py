"""What is left of Kenger's stack after `docker compose down --volumes`."""

from contextlib import closing

from stack import Kenger, Project, docker, service


def test_no_record_of_a_release_outlasts_the_stack(current_compose, tmp_path):
    with closing(Kenger(tmp_path)) as kenger:
        kenger.start()
        with closing(Project(tmp_path, "removed")) as project:
            project.write(web=service("node", "removed"))
            kenger.release(project)

        volumes = ["volume", "ls", "--quiet", f"--filter=label=com.docker.compose.project={kenger.directory.name}"]
        assert "_releases" in docker(*volumes)
        kenger.compose("down", "--volumes", "--timeout=2")
        assert docker(*volumes) == ""
