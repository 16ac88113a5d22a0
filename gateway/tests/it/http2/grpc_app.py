"""A gRPC server and its clients. Messages are plain bytes, so no protoc is needed.

serve ADDRESS BEHAVIOR [CHAIN KEY]         prints its address; stops gracefully when stdin closes
check ADDRESS [CA]                         makes all kinds of calls; with a CA, to the host a.test
load ADDRESS                               calls until stdin closes; prints the statuses that it saw

A `healthy` server has no health service, and neither has a `broken` one, whose Echo fails. The health service
of `up` and `down` reports that for the whole server, and SERVING for the service Test.
"""

import queue
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

PATIENCE = 30
SERVING = b"\x08\x01"
NOT_SERVING = b"\x08\x02"
OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]


def serve(address, behavior, chain=None, key=None):
    ended = queue.Queue()

    def echo(message, context):
        if behavior == "broken":
            context.abort(grpc.StatusCode.INTERNAL, "broken")
        metadata = [pair for pair in context.invocation_metadata() if pair[0].startswith("test-")]
        context.send_initial_metadata(metadata)
        context.set_trailing_metadata(metadata)
        return message

    def reject(_messages, context):
        context.abort(grpc.StatusCode.NOT_FOUND, "没有 100%")

    def hang(_message, context):
        done = threading.Event()
        context.add_callback(done.set)
        # grpcio may not resume the generator of a cancelled call, so only a callback can report its end.
        context.add_callback(lambda: ended.put(True))
        yield str(context.time_remaining()).encode()
        done.wait(2 * PATIENCE)

    def report_health(request, context):
        statuses = {b"": SERVING if behavior == "up" else NOT_SERVING, b"\n\x04Test": SERVING}
        return statuses.get(request) or context.abort(grpc.StatusCode.NOT_FOUND, "unknown service")

    methods = {
        "Echo": grpc.unary_unary_rpc_method_handler(echo),
        "Split": grpc.unary_stream_rpc_method_handler(lambda message, _: iter(message.split())),
        "Join": grpc.stream_unary_rpc_method_handler(lambda messages, _: b" ".join(messages)),
        "Chat": grpc.stream_stream_rpc_method_handler(lambda messages, _: map(bytes.upper, messages)),
        "Reject": grpc.stream_unary_rpc_method_handler(reject),
        "Hang": grpc.unary_stream_rpc_method_handler(hang),
        "Ended": grpc.unary_unary_rpc_method_handler(lambda *_: str(ended.get(timeout=PATIENCE)).encode()),
    }
    handler = grpc.method_handlers_generic_handler("Test", methods)
    server = grpc.server(ThreadPoolExecutor(8), [handler], options=OPTIONS)
    if behavior in ("up", "down"):
        methods = {"Check": grpc.unary_unary_rpc_method_handler(report_health)}
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("grpc.health.v1.Health", methods)])
    if chain:
        credentials = grpc.ssl_server_credentials([(Path(key).read_bytes(), Path(chain).read_bytes())])
        port = server.add_secure_port(address, credentials)
    else:
        port = server.add_insecure_port(address)

    server.start()
    print(f"{address.rpartition(':')[0]}:{port}", flush=True)
    sys.stdin.read()
    server.stop(PATIENCE).wait()


def connect(address, ca=None):
    # Retries would hide failures of the gateway.
    options = [*OPTIONS, ("grpc.enable_retries", 0)]
    if not ca:
        return grpc.insecure_channel(address, options)
    credentials = grpc.ssl_channel_credentials(Path(ca).read_bytes())
    return grpc.secure_channel(address, credentials, [*options, ("grpc.ssl_target_name_override", "a.test")])


def check(address, ca=None):
    channel = connect(address, ca)
    echo = channel.unary_unary("/Test/Echo")

    metadata = {("test-text", "a b"), ("test-text", "c"), ("test-bin", b"\0\xff")}
    reply, call = echo.with_call(b"hello", metadata=list(metadata))
    assert reply == b"hello"
    assert metadata <= set(call.initial_metadata())
    assert metadata == set(call.trailing_metadata())
    for message in (b"", bytes(range(251)) * 25_000):
        assert echo(message) == message

    words = [b"%d" % number for number in range(300)]
    assert list(channel.unary_stream("/Test/Split")(b" ".join(words))) == words
    assert channel.stream_unary("/Test/Join")(iter(words)) == b" ".join(words)

    # Each message waits for the previous reply, so buffering in either direction would hang.
    outbox = queue.Queue()
    replies = channel.stream_stream("/Test/Chat")(iter(outbox.get, None))
    for message in (b"a", b"b", b"c"):
        outbox.put(message)
        assert next(replies) == message.upper()
    outbox.put(None)
    assert list(replies) == []

    rejected = channel.stream_unary("/Test/Reject").future(iter(outbox.get, None))
    assert (rejected.code(), rejected.details()) == (grpc.StatusCode.NOT_FOUND, "没有 100%")
    outbox.put(None)
    assert channel.unary_unary("/Test/Unknown").future(b"").code() == grpc.StatusCode.UNIMPLEMENTED

    hanging = channel.unary_stream("/Test/Hang")(b"", timeout=600)
    assert 500 < float(next(hanging)) < 700
    hanging.cancel()
    assert channel.unary_unary("/Test/Ended")(b"") == b"True"
    late = channel.stream_unary("/Test/Join").future(iter(outbox.get, None), timeout=0.1)
    assert late.code() == grpc.StatusCode.DEADLINE_EXCEEDED, late
    outbox.put(None)


def load(address):
    echo = connect(address).unary_unary("/Test/Echo")
    done = threading.Event()

    def call_until_done():
        statuses = set()
        while not done.wait(0.005):
            try:
                assert echo(b"load", timeout=PATIENCE) == b"load"
                statuses.add("OK")
            except grpc.RpcError as error:
                statuses.add(f"{error.code().name} ({error.details()})")
        return statuses

    with ThreadPoolExecutor() as threads:
        callers = [threads.submit(call_until_done) for _ in range(4)]
        sys.stdin.read()
        done.set()
    print(*sorted({status for caller in callers for status in caller.result()}), sep=", ")


if __name__ == "__main__":
    {"serve": serve, "check": check, "load": load}[sys.argv[1]](*sys.argv[2:])
