import shutil
import subprocess

import pytest
from builds import ensure_built
from deployment import Deployment
from launcher import Cluster

# That of Vite 8.
NODE_VERSION_MIN = (20, 19)


@pytest.fixture(scope="session", autouse=True)
def _builds():
    for program in ["node", "npm", "chromedriver"]:
        if not shutil.which(program):
            pytest.skip(f"{program} is not installed")

    version = subprocess.check_output(["node", "--print", "process.versions.node"], text=True)
    if tuple(map(int, version.split(".")[:2])) < NODE_VERSION_MIN:
        pytest.skip(f"Node.js {version.strip()} is too old for Next.js and Vite")
    ensure_built()


@pytest.fixture
def site(app, tmp_path):
    """Version v1 of the application that the test's parameter `app` names."""
    with Cluster(tmp_path, size=1) as cluster:
        yield Deployment(cluster, app)
