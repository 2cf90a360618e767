"""A client of Quorate's key-value store: python client.py HOST:PORT [HOST:PORT ...]

The modules kv_pb2 and kv_pb2_grpc are generated from the store's .proto files.
docs/services/grpc.md shows how, and explains the rules for retries that this client follows.
"""

import itertools
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

import grpc
import kv_pb2
import kv_pb2_grpc

Response = TypeVar("Response")

REQUEST_TIMEOUT_SECONDS = 30.0
ATTEMPT_TIMEOUT_SECONDS = 2.0
RETRY_PAUSE_SECONDS = 0.05

RETRYABLE = (
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.RESOURCE_EXHAUSTED,
    grpc.StatusCode.ABORTED,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    # A connection that breaks during a call can also be reported with one of these.
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.INTERNAL,
    grpc.StatusCode.UNKNOWN,
)


class OutcomeUnknown(Exception):
    """A write may or may not have been applied. Read the key to find out."""


def leader_hint(error: grpc.RpcError) -> str | None:
    """Returns the leader's address, "" if the member knows no leader, or None if the error is not a redirect."""
    for entry in error.trailing_metadata() or ():
        if entry.key == "quorate-leader":
            return str(entry.value)
    return None


def had_no_effect(error: grpc.RpcError) -> bool:
    """Returns whether a member refused the attempt before it could change anything."""
    refusals = (
        grpc.StatusCode.RESOURCE_EXHAUSTED,
        grpc.StatusCode.INVALID_ARGUMENT,
        grpc.StatusCode.NOT_FOUND,
        grpc.StatusCode.FAILED_PRECONDITION,
    )
    return error.code() in refusals or leader_hint(error) is not None


class Store:
    """A client with one session. Use it from one thread: a session allows one write at a time."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self._endpoints = itertools.cycle(endpoints)
        self._address = next(self._endpoints)
        self._stubs: dict[str, kv_pb2_grpc.KvStub] = {}
        self._session: int | None = None
        self._sequence = 0

    def get(self, key: bytes) -> kv_pb2.Item | None:
        request = kv_pb2.GetRequest(key=key)
        response = self._call(lambda stub: stub.Get(request, timeout=ATTEMPT_TIMEOUT_SECONDS))
        return response.item if response.HasField("item") else None

    def put(self, key: bytes, value: bytes) -> int:
        """Sets a key, and returns the revision of the write."""
        return self._write(kv_pb2.Command(put=kv_pb2.Put(key=key, value=value))).revision

    def compare_and_swap(self, key: bytes, expected: bytes, new: bytes) -> bool:
        """Sets a key if it has the expected value, and returns whether it had."""
        swap = kv_pb2.CompareAndSwap(key=key, value=expected, new=new)
        return self._write(kv_pb2.Command(compare_and_swap=swap)).matched

    def watch(self, start: bytes, end: bytes, after: int) -> Iterator[kv_pb2.WatchResponse]:
        """Yields each change of the keys in [start, end) after a revision, once and in order."""
        while True:
            request = kv_pb2.WatchRequest(start=start, end=end, after=after, progress=True)
            # The changes of a transaction share a revision. Hold them back until all have arrived,
            # because a broken stream can be resumed only after a whole revision.
            changes: list[kv_pb2.WatchResponse] = []
            try:
                for response in self._stub().Watch(request):
                    if not response.progress:
                        changes.append(response)
                    if not response.more:
                        yield from changes
                        changes, after = [], response.revision
            except grpc.RpcError as error:
                if error.code() not in RETRYABLE:
                    raise
                self._change_member(error)

    def _write(self, command: kv_pb2.Command) -> kv_pb2.WriteResponse:
        try:
            return self._write_in_session(command)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.NOT_FOUND:
                raise
        # The session has expired and no attempt was applied, so the write is safe in a new session.
        self._session = None
        return self._write_in_session(command)

    def _write_in_session(self, command: kv_pb2.Command) -> kv_pb2.WriteResponse:
        if self._session is None:
            opening = kv_pb2.OpenSessionRequest()
            self._session = self._call(lambda stub: stub.OpenSession(opening, timeout=ATTEMPT_TIMEOUT_SECONDS)).session
        self._sequence += 1
        # Every attempt has the same session and sequence number, so the store applies at most one of them.
        request = kv_pb2.WriteRequest(session=self._session, sequence=self._sequence, command=command)
        return self._call(lambda stub: stub.Write(request, timeout=ATTEMPT_TIMEOUT_SECONDS), is_write=True)

    def _call(self, attempt: Callable[[kv_pb2_grpc.KvStub], Response], is_write: bool = False) -> Response:
        """Repeats a request until the leader answers it, an error is final, or the time is up."""
        deadline = time.monotonic() + REQUEST_TIMEOUT_SECONDS
        may_be_applied = False
        while True:
            try:
                return attempt(self._stub())
            except grpc.RpcError as error:
                may_be_applied |= is_write and not had_no_effect(error)
                if error.code() in RETRYABLE and time.monotonic() < deadline:
                    self._change_member(error)
                elif may_be_applied:
                    raise OutcomeUnknown(error.details()) from error
                else:
                    raise

    def _change_member(self, error: grpc.RpcError) -> None:
        """Chooses the member for the next attempt: the leader if the error names it, otherwise the next endpoint."""
        self._address = leader_hint(error) or next(self._endpoints)
        time.sleep(RETRY_PAUSE_SECONDS)

    def _stub(self) -> kv_pb2_grpc.KvStub:
        if self._address not in self._stubs:
            self._stubs[self._address] = kv_pb2_grpc.KvStub(grpc.insecure_channel(self._address))
        return self._stubs[self._address]


def main(endpoints: Sequence[str]) -> None:
    store = Store(endpoints or ["127.0.0.1:7201", "127.0.0.1:7202", "127.0.0.1:7203"])

    revision = store.put(b"python/colour", b"blue")
    item = store.get(b"python/colour")
    print("get:", item.value.decode() if item else "no such key")

    print("swap blue for green:", store.compare_and_swap(b"python/colour", b"blue", b"green"))
    print("swap blue for red:", store.compare_and_swap(b"python/colour", b"blue", b"red"))

    # "0" is the byte after "/", so this range contains all keys with the prefix "python/".
    change = next(store.watch(b"python/", b"python0", after=revision))
    print("watch:", change.key.decode(), "=", change.value.decode())


if __name__ == "__main__":
    main(sys.argv[1:])
