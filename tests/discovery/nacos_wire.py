"""Speaks Nacos's gRPC protocol without a client's caches and retries."""

import json
import queue
import threading
from contextlib import suppress

import grpc
from launcher import ADMIN_TOKEN, API_PORT, TIMEOUT_SECONDS
from v2.nacos.transport.grpcauto.nacos_grpc_service_pb2 import Payload
from v2.nacos.transport.grpcauto.nacos_grpc_service_pb2_grpc import BiRequestStreamStub, RequestStub


class Connection:
    def __init__(self, host, token=ADMIN_TOKEN, client="Nacos-Java-Client:v2.5.1", headers=()):
        #: The lists that the member has pushed.
        self.pushes = []
        self._token = token
        self._headers = headers
        self._channel = grpc.insecure_channel(f"{host}:{API_PORT + 1000}", [("grpc.use_local_subchannel_pool", 1)])
        self._outgoing = queue.Queue()
        self._outgoing.put(self._payload("ConnectionSetupRequest", {"clientVersion": client}))
        stream = BiRequestStreamStub(self._channel).requestBiStream(iter(self._outgoing.get, None))
        threading.Thread(target=self._receive, args=(stream,), daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._outgoing.put(None)
        self._channel.close()

    def call(self, kind, **fields):
        payload = self._payload(kind, fields)
        response = RequestStub(self._channel).request(payload, metadata=self._headers, timeout=TIMEOUT_SECONDS)
        return json.loads(response.body.value)

    def register(self, service, **instance):
        return self.call("InstanceRequest", type="registerInstance", serviceName=service, instance=instance)

    def subscribe(self, service):
        return self.call("SubscribeServiceRequest", serviceName=service, subscribe=True)["serviceInfo"]

    def pushed(self, field="port"):
        return [host[field] for host in self.pushes[-1]["hosts"]] if self.pushes else None

    def _payload(self, kind, fields):
        metadata = {"type": kind, "headers": {"accessToken": self._token}}
        return Payload(metadata=metadata, body={"value": json.dumps(fields).encode()})

    def _receive(self, stream):
        with suppress(grpc.RpcError):
            for push in stream:
                self._outgoing.put(self._payload(push.metadata.type.replace("Request", "Response"), {}))
                if push.metadata.type == "NotifySubscriberRequest":
                    self.pushes.append(json.loads(push.body.value)["serviceInfo"])
