"""Creates the clients of nacos-sdk-python. As a program, keeps one instance registered over gRPC.

nacos_clients.py SERVERS TOKEN DIRECTORY SERVICE HOST PORT
"""

import asyncio
import sys
import threading
from contextlib import contextmanager

from v2.nacos import ClientConfigBuilder, GRPCConfig, NacosConfigService, NacosNamingService, RegisterInstanceParam

TIMEOUT_SECONDS = 60


def http_client(servers, token, directory, namespace=None):
    import nacos

    client = nacos.NacosClient(
        ",".join(servers), namespace=namespace, username="any", password=token, logDir=str(directory)
    )
    client.set_options(no_snapshot=True, default_timeout=20, snapshot_base=str(directory), failover_base=str(directory))
    return client


class Blocking:
    """Runs an asyncio client in a thread."""

    def __init__(self, create):
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()
        self._client = self._run(create)

    def _run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(TIMEOUT_SECONDS)

    def server(self):
        """Returns the host that a naming client is connected to."""
        return self._client.grpc_client_proxy.rpc_client.get_current_server().server_ip

    def __getattr__(self, name):
        return lambda *arguments: self._run(getattr(self._client, name)(*arguments))


@contextmanager
def grpc_client(servers, token, directory, namespace="", config=False):
    builder = ClientConfigBuilder().server_address(",".join(servers)).namespace_id(namespace)
    builder.log_dir(str(directory)).cache_dir(str(directory)).load_cache_at_start(False)
    builder.grpc_config(GRPCConfig(grpc_timeout=15_000))
    if token:
        builder.username("any").password(token)
    create = NacosConfigService.create_config_service if config else NacosNamingService.create_naming_service
    client = Blocking(create(builder.build()))
    try:
        yield client
    finally:
        client.shutdown()


if __name__ == "__main__":
    servers, token, directory, service, host, port = sys.argv[1:]
    with grpc_client(servers.split(","), token, directory) as client:
        client.register_instance(RegisterInstanceParam(service_name=service, ip=host, port=int(port)))
        print("registered", flush=True)
        threading.Event().wait(600)
