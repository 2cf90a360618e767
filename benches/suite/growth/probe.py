"""The description of a collection, and of the requests that are timed beside it."""

import tempfile
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from servers import Failure, Members

from .rpc import Connection, pause

QUIET_SECONDS = 0.2
# The share of a core below which servers count as quiet.
QUIET_SHARE = 0.1
SETTLE_SECONDS_MAX = 10


def nothing() -> None:
    pass


@dataclass(frozen=True)
class Request:
    send: Callable[[], object]
    # Restores the state that `send` needs, and is not timed.
    reset: Callable[[], object] = nothing
    # The time is divided by this number. A request whose purpose is the whole collection reports the time for each item.
    items: int = 1


@dataclass(frozen=True)
class Second:
    """The servers' time in a second, in which they get only this request."""

    send: Callable[[], object] = nothing
    # The time of the measurement, which must cover the period of the task.
    seconds: int = 5


@dataclass(frozen=True)
class Probe:
    """Servers whose collection is filled."""

    cpu_seconds: Callable[[], float]
    # Asks the servers for the size of the collection.
    count: Callable[[], int]
    rows: Mapping[str, Request | Second]


@dataclass(frozen=True)
class Setup:
    programs: Mapping[str, Path]
    size: int
    # The larger of the two sizes that are compared.
    larger_size: int
    # Stops the servers and closes the connections at the end.
    stack: ExitStack

    @property
    def quorate(self) -> Path:
        return self.programs["quorate"]

    def folder(self) -> Path:
        return Path(self.stack.enter_context(tempfile.TemporaryDirectory()))

    def connect(self, address: str) -> Connection:
        return self.stack.enter_context(Connection(address))

    def members(self, count: int = 1, settings: str = "") -> tuple[Members, Connection]:
        """Starts a cluster, and connects to its leader."""
        members = self.stack.enter_context(Members(self.quorate, has_metrics=True, has_transactions=True, count=count, settings=settings))
        connections = [self.connect(address) for address in members.clients]
        while True:
            statuses = [connection.call("Kv.Status") for connection in connections]
            if all(status.leader and not status.not_founded for status in statuses):
                return members, connections[statuses[0].leader - 1]
            pause(0.1)


@dataclass(frozen=True)
class Collection:
    service: str
    title: str
    size: int
    fill: Callable[[Setup], Probe]


def expect(found: object, expected: object, subject: str) -> None:
    if found != expected:
        raise Failure(f"{subject}: expected {expected!r}, but found {found!r}")


def settle(cpu_seconds: Callable[[], float]) -> None:
    """Waits for the end of work in the background, such as a snapshot. Servers that never become quiet are measured as they are."""
    for _ in range(round(SETTLE_SECONDS_MAX / QUIET_SECONDS)):
        before = cpu_seconds()
        pause(QUIET_SECONDS)
        if cpu_seconds() - before < QUIET_SHARE * QUIET_SECONDS:
            return
