import os
import sys
from pathlib import Path

import pytest
from adapters import AdapterCluster

# Release 1 of the Nacos SDK has the name of release 3, so it is installed apart.
sys.path.append(str(Path(sys.prefix) / "nacos-1"))
# Every client must talk to loopback directly.
for variable in [name for name in os.environ if name.lower().endswith("_proxy") or name.startswith("CONSUL_")]:
    del os.environ[variable]


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    """Shared by the tests that stop no member. Each uses its own namespaces."""
    timers = ["--node-ttl=3s", "--node-delete-after=10s", "--election-timeout-min=4s", "--election-timeout-max=8s"]
    with AdapterCluster(tmp_path_factory.mktemp("cluster"), *timers) as running:
        yield running


@pytest.fixture
def own_cluster(tmp_path):
    with AdapterCluster(tmp_path) as running:
        yield running
