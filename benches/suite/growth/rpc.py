"""A gRPC client on one thread, whose requests are dictionaries.

It uses h2 instead of grpcio, because it must send a thousand messages of a stream in one write, and must be able to leave
a stream unread.
"""

import functools
import importlib
import select
import socket
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Any, ClassVar, Self

from servers import TIMEOUT_SECONDS, Failure, run

from .. import ROOT

PROTO_FOLDERS = ["services/kv", "services/register", "services/transactions", "services/feed", "etcd/core", "etcd/server"]
WINDOW_BYTES = 1 << 20
# h2 visits all open streams when it opens another one.
CALLS_AT_ONCE = 128
# Each message begins with a flag for compression and its length.
PREFIX_BYTES = 5
UNAVAILABLE = 14

Fields = Mapping[str, object]


@dataclass(frozen=True)
class Method:
    path: str
    request: Any
    response: Any


@functools.cache
def methods() -> dict[str, Method]:
    """The methods of the repository's services, by names such as `Kv.Write`."""
    folders = [ROOT / "crates" / name / "proto" for name in PROTO_FOLDERS]
    with tempfile.NamedTemporaryFile() as output:
        words = [f"--descriptor_set_out={output.name}", "--include_imports", *(f"--proto_path={folder}" for folder in folders)]
        sources = [source for folder in folders for source in sorted(folder.glob("*.proto"))]
        run(sys.executable, "-m", "grpc_tools.protoc", *words, *sources, env={"PYTHONPATH": ":".join(sys.path)})
        files = importlib.import_module("google.protobuf.descriptor_pb2").FileDescriptorSet.FromString(Path(output.name).read_bytes()).file
    types = importlib.import_module("google.protobuf.message_factory").GetMessages(files)
    return {
        f"{service.name}.{one.name}": Method(f"/{file.package}.{service.name}/{one.name}", types[one.input_type[1:]], types[one.output_type[1:]])
        for file in files
        for service in file.service
        for one in service.method
    }


def batches(requests: Iterable[Fields], size: int) -> Iterable[list[Fields]]:
    rest = iter(requests)
    return iter(lambda: list(islice(rest, size)), [])


@dataclass
class Call:
    method: Method
    stream_id: int
    unsent: bytearray = field(default_factory=bytearray)
    is_request_complete: bool = False
    unparsed: bytearray = field(default_factory=bytearray)
    responses: deque[Any] = field(default_factory=deque)
    # The headers and the trailers of the response.
    headers: dict[str, str] = field(default_factory=dict)
    is_ended: bool = False

    @property
    def status(self) -> str:
        return f"status {self.headers.get('grpc-status', 'missing')}: {self.headers.get('grpc-message', '')}"

    def take(self, count: int = 1) -> list[Any]:
        """Waits for the next responses."""
        wait_until(lambda: len(self.responses) >= count or self.is_ended)
        if len(self.responses) < count:
            raise Failure(f"{self.method.path} has ended with {self.status}")
        return [self.responses.popleft() for _ in range(count)]

    def await_code(self) -> int:
        wait_until(lambda: self.is_ended)
        return int(self.headers.get("grpc-status", UNAVAILABLE))

    def finish(self) -> list[Any]:
        """Waits until the call has succeeded, and returns the remaining responses."""
        if self.await_code() != 0:
            raise Failure(f"{self.method.path} has ended with {self.status}")
        return list(self.responses)

    def receive(self, data: bytes) -> None:
        buffer = self.unparsed
        buffer += data
        while len(buffer) >= (end := PREFIX_BYTES + int.from_bytes(buffer[1:PREFIX_BYTES])):
            self.responses.append(self.method.response.FromString(bytes(buffer[PREFIX_BYTES:end])))
            del buffer[:end]


class Connection:
    """Requests are written once the program waits. Once `is_stalled` is set, the server can send only one window of responses."""

    # A wait serves all connections, because a server closes one that does not answer its pings.
    opened: ClassVar[dict[socket.socket, "Connection"]] = {}

    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self.address, self.is_stalled = address, False
        self.socket = socket.create_connection((host, int(port)), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.events = importlib.import_module("h2.events")
        unchecked = {f"{step}_{way}_headers": False for step in ("validate", "normalize") for way in ("inbound", "outbound")}
        config = importlib.import_module("h2.config").H2Configuration(header_encoding="utf-8", **unchecked)
        self.h2 = importlib.import_module("h2.connection").H2Connection(config)
        self.h2.initiate_connection()
        self.h2.update_settings({importlib.import_module("h2.settings").SettingCodes.INITIAL_WINDOW_SIZE: WINDOW_BYTES})
        self.h2.increment_flow_control_window(WINDOW_BYTES)
        self.calls: dict[int, Call] = {}
        self.sending: dict[int, Call] = {}
        self.opened[self.socket] = self
        # A server closes a connection that sends nothing for ten seconds.
        self.write()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.opened.pop(self.socket, None)
        self.socket.close()
        for call in self.calls.values():
            call.is_ended = True

    def open(self, name: str, token: str = "") -> Call:
        """Begins a call with a stream of requests."""
        if self.socket not in self.opened:
            raise Failure(f"the connection to {self.address} is closed")
        call = Call(methods()[name], self.h2.get_next_available_stream_id())
        headers = [(":method", "POST"), (":scheme", "http"), (":authority", self.address), (":path", call.method.path)]
        headers += [("content-type", "application/grpc"), ("te", "trailers"), *([("authorization", token)] if token else [])]
        self.h2.send_headers(call.stream_id, headers)
        self.calls[call.stream_id] = call
        return call

    def send(self, call: Call, requests: Iterable[Fields]) -> None:
        for request in requests:
            message = call.method.request(**request).SerializeToString()
            call.unsent += len(message).to_bytes(PREFIX_BYTES) + message
        self.sending[call.stream_id] = call

    def start(self, name: str, request: Fields, token: str = "") -> Call:
        """Begins a call with one request."""
        call = self.open(name, token)
        self.send(call, [request])
        call.is_request_complete = True
        return call

    def call(self, name: str, token: str = "", /, **request: object) -> Any:
        return self.start(name, request, token).finish()[0]

    def call_each(self, name: str, requests: Iterable[Fields], at_once: int = CALLS_AT_ONCE) -> list[Any]:
        responses = []
        for batch in batches(requests, at_once):
            responses += [call.finish()[0] for call in [self.start(name, request) for request in batch]]
        return responses

    def cancel(self, call: Call) -> None:
        if self.calls.pop(call.stream_id, None):
            self.h2.reset_stream(call.stream_id)

    def write(self) -> None:
        for stream_id, call in list(self.sending.items()):
            while call.unsent and stream_id in self.calls:
                room = min(self.h2.local_flow_control_window(stream_id), self.h2.max_outbound_frame_size)
                if room <= 0:
                    break
                self.h2.send_data(stream_id, bytes(call.unsent[:room]), end_stream=call.is_request_complete and len(call.unsent) <= room)
                del call.unsent[:room]
            else:
                del self.sending[stream_id]
        if data := self.h2.data_to_send():
            # The next read finds that the connection is closed, and ends its calls.
            with suppress(ConnectionError):
                self.socket.sendall(data)

    def read(self) -> None:
        try:
            data = self.socket.recv(WINDOW_BYTES)
        except ConnectionError:
            data = b""
        if not data:
            self.close()
            return
        for event in self.h2.receive_data(data):
            if isinstance(event, self.events.DataReceived) and not self.is_stalled:
                self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            if not (call := self.calls.get(getattr(event, "stream_id", 0))):
                continue
            if isinstance(event, self.events.DataReceived):
                call.receive(event.data)
            elif isinstance(event, (self.events.ResponseReceived, self.events.TrailersReceived)):
                call.headers.update(event.headers)
            elif isinstance(event, (self.events.StreamEnded, self.events.StreamReset)):
                self.calls.pop(call.stream_id).is_ended = True


def exchange(timeout_seconds: float) -> None:
    for connection in Connection.opened.values():
        connection.write()
    ready: Sequence[socket.socket] = select.select(list(Connection.opened), [], [], timeout_seconds)[0]
    for one in ready:
        Connection.opened[one].read()


def wait_until(condition: Callable[[], bool]) -> None:
    """Waits for responses. The time limit is that of the collection."""
    while not condition():
        exchange(1)


def pause(seconds: float) -> None:
    end = time.monotonic() + seconds
    while (left := end - time.monotonic()) > 0:
        exchange(left)


def poll(condition: Callable[[], bool]) -> None:
    """Waits for a state of a server."""
    while not condition():
        pause(0.1)
