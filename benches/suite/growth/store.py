"""The collections of the key-value store: keys, sessions, watches, leases, locks and their owners."""

import hashlib
from collections.abc import Iterable
from itertools import count
from typing import Any

from servers import Failure, Members, metric

from .probe import Probe, Request, Second, Setup, expect, settle
from .rpc import (
    CALLS_AT_ONCE,
    Call,
    Connection,
    Fields,
    batches,
    pause,
    poll,
    wait_until,
)

SESSIONS_MAX = 1024
STEPS_MAX = 128
CLAIMS_MAX = 1024
READERS = 2**32 - 1
OPEN_LEASE = {"claiming": {"open_ttl_ms": 86_400_000}}
NOT_FOUND, RESOURCE_EXHAUSTED = 5, 8
OWNED_LEASES = 20_000
# `quorate cluster init` has no token.
ANONYMOUS_ADMIN = '[anonymous]\nroles = ["admin"]\n'


def put(key: bytes, value: bytes = b"value") -> Fields:
    return {"put": {"key": key, "value": value}}


def key(number: int) -> bytes:
    return b"key/%08d" % number


def puts(size: int) -> Iterable[Fields]:
    """Transactions that write the first `size` keys."""
    return ({"transaction": {"then": steps}} for steps in batches((put(key(number)) for number in range(size)), STEPS_MAX))


class Writer:
    """A client with a session for each concurrent write."""

    def __init__(self, connection: Connection, token: str = "") -> None:
        self.connection, self.token, self.sequences = connection, token, count(1)
        self.sessions: list[int] = []
        self.open_sessions(1)

    def open_sessions(self, total: int) -> None:
        calls = [self.connection.start("Kv.OpenSession", {}, self.token) for _ in range(total - len(self.sessions))]
        self.sessions += [call.finish()[0].session for call in calls]

    def call(self, method: str, **request: object) -> Any:
        return self.connection.call(method, self.token, session=self.sessions[0], sequence=next(self.sequences), **request)

    def write(self, command: Fields) -> Any:
        return self.call("Kv.Write", command=command)

    def write_each(self, commands: Iterable[Fields], at_once: int = SESSIONS_MAX) -> Iterable[Any]:
        """Yields the responses in the order of the commands."""
        pipeline = self.connection.open("Kv.Pipeline", self.token)
        for batch in batches(commands, at_once):
            self.open_sessions(len(batch))
            sequence, responses = next(self.sequences), {}
            while left := [at for at in range(len(batch)) if at not in responses]:
                writes = ({"id": at, "write": {"session": self.sessions[at], "sequence": sequence, "command": batch[at]}} for at in left)
                # The member applies one part while this program encodes the next.
                for part in batches(writes, 256):
                    self.connection.send(pipeline, part)
                    self.connection.write()
                for response in pipeline.take(len(left)):
                    if response.HasField("write"):
                        responses[response.id] = response.write
                    elif response.failure.code != RESOURCE_EXHAUSTED:
                        raise Failure(f"a write has failed: {response.failure.message}")
            yield from (responses[at] for at in range(len(batch)))
        self.connection.cancel(pipeline)

    def write_all(self, transactions: Iterable[Fields]) -> None:
        for response in self.write_each(transactions, at_once=32):
            expect(response.revision > 0, True, "a write changes the store")

    def open_leases(self, size: int) -> list[int]:
        leases = [response.claimed.opened for response in self.write_each(OPEN_LEASE for _ in range(size))]
        expect(len(set(leases) - {0}), size, "the opened leases")
        return leases


def count_keys(connection: Connection) -> int:
    """The keys without a lease."""
    call = connection.start("Kv.Snapshot", {})
    first = call.take()[0]
    connection.cancel(call)
    return int(first.keys)


def count_range(connection: Connection) -> int:
    return sum(len(page.items) for page in connection.start("Kv.Scan", {"start": b"key/", "end": b"key0"}).finish())


def snapshots(members: Members, writer: Writer, megabytes: int) -> Request:
    """A member takes a snapshot when the commands since the last one exceed both 8 MiB and the size of its state."""

    def send() -> None:
        for _ in range(megabytes):
            writer.write(put(b"large", bytes(1_000_000)))
        settle(members.cpu_seconds)

    return Request(send, items=megabytes)


def keys(setup: Setup) -> Probe:
    members, leader = setup.members(3)
    writer = Writer(leader)
    writer.write_all(puts(setup.size))
    rows: dict[str, Request | Second] = {
        "put": Request(lambda: writer.write(put(key(0)))),
        "page of 10 keys": Request(lambda: leader.call("Kv.Range", start=key(setup.size // 2), limit=10)),
        "second with one put (checksums)": Second(lambda: writer.write(put(key(0))), seconds=20),
        "put of 1 MB (snapshots)": snapshots(members, writer, 64),
    }
    return Probe(members.cpu_seconds, lambda: count_keys(leader), rows)


def sessions(setup: Setup) -> Probe:
    members, leader = setup.members(settings=f"[raft]\nmax_sessions = {setup.size}\n")
    leader.call_each("Kv.OpenSession", ({} for _ in range(setup.size)))
    rows = {"new session, which ends the oldest": Request(lambda: leader.call("Kv.OpenSession"))}
    return Probe(members.cpu_seconds, lambda: metric(members.metrics[0], "quorate_raft_sessions"), rows)


def watchers(setup: Setup) -> Probe:
    members, leader = setup.members()
    writer = Writer(leader)
    calls: list[Call] = []
    for batch in batches(({"start": key(number), "end": key(number + 1)} for number in range(setup.size)), CALLS_AT_ONCE):
        watching = setup.connect(leader.address)
        calls.extend(watching.start("Kv.Watch", request) for request in batch)
        wait_until(lambda: all(call.headers for call in calls))
    rows = {"put": Request(lambda: writer.write(put(b"other")))}
    return Probe(members.cpu_seconds, lambda: sum(not call.is_ended for call in calls), rows)


def changes(setup: Setup) -> Probe:
    members, leader = setup.members()
    writer = Writer(leader)
    before = leader.call("Kv.Get", key=key(0)).revision
    writer.write_all(puts(setup.size - 1))
    writer.write(put(b"last"))

    def replay(start: bytes) -> int:
        call, found = leader.start("Kv.Watch", {"start": start, "after": before}), 1
        while call.take()[0].key != b"last":
            found += 1
        leader.cancel(call)
        return found

    return Probe(members.cpu_seconds, lambda: replay(b""), {"watch of one key from the oldest change": Request(lambda: replay(b"last"))})


def spaces(setup: Setup) -> Probe:
    members, leader = setup.members()
    writer = Writer(leader)
    for number in range(setup.size):
        writer.call("Levels.ChangeSpace", define={"prefix": key(number), "ap": {}})
    last = key(setup.size - 1)
    poll(lambda: leader.start("Levels.Read", {"level": "eventual", "key": last}).await_code() == 0)
    rows: dict[str, Request | Second] = {
        "eventual put": Request(lambda: leader.call("Levels.WriteAvailable", level="eventual", key=last, value=b"value")),
        "idle second": Second(),
    }
    return Probe(members.cpu_seconds, lambda: len(leader.call("Levels.ListSpaces").spaces), rows)


def leases(setup: Setup) -> Probe:
    members, leader = setup.members()
    writer = Writer(leader)
    opened = writer.open_leases(setup.size)

    def replace() -> None:
        writer.write({"claiming": {"close": opened.pop()}})
        opened.extend(filter(None, [writer.write(OPEN_LEASE).claimed.opened]))

    def count_leases() -> int:
        # No request lists the leases. The first one would be the first to expire.
        leader.call("Kv.KeepAlive", lease=opened[0])
        return len(opened)

    rows: dict[str, Request | Second] = {
        "idle second": Second(seconds=10),
        "keep-alive": Request(count_leases),
        "end of a lease, and a new one": Request(replace),
    }
    return Probe(members.cpu_seconds, count_leases, rows)


def claim(lease: int, number: int, holders: int) -> Fields:
    return {"claiming": {"claim": {"id": {"lease": lease, "number": number}, "name": b"lock", "holders": holders, "waits": True}}}


def claims(writer: Writer, size: int, holders: int) -> Iterable[Any]:
    """Makes claims on one name, with as many for each lease as it may have, and yields their states."""
    opened = writer.open_leases(max(SESSIONS_MAX, -(-size // CLAIMS_MAX)))
    commands = (claim(opened[at % len(opened)], 1 + at // len(opened), holders) for at in range(size))
    return (response.claimed.claim for response in writer.write_each(commands))


def waiters(setup: Setup) -> Probe:
    members, leader = setup.members()
    writer, numbers = Writer(leader), count(1)
    holder, last, newcomer = writer.open_leases(3)
    writer.write(claim(holder, 1, 1))
    expect(sum(state.HasField("waiting") for state in claims(writer, setup.size - 1, 1)), setup.size - 1, "the waiting claims")
    writer.write(claim(last, 1, 1))

    def join_and_leave() -> None:
        number = next(numbers)
        expect(writer.write(claim(newcomer, number, 1)).claimed.claim.WhichOneof("kind"), "waiting", "the new claim")
        writer.write({"claiming": {"release": {"lease": newcomer, "number": number}}})

    rows = {
        "claim, and its release": Request(join_and_leave),
        "`Await` of the last claim": Request(lambda: leader.call("Kv.Await", claim={"lease": last, "number": 1})),
    }
    return Probe(members.cpu_seconds, lambda: leader.call("Kv.Await", holding={"name": b"lock", "now": True}).holding.waiting, rows)


def holders(setup: Setup) -> Probe:
    members, leader = setup.members()
    writer = Writer(leader)
    tokens = [state.held for state in claims(writer, setup.size, READERS) if state.held]

    def write(token: int) -> None:
        writer.write({"on": {"guard": {"lock": b"lock", "token": token}, "command": put(b"fenced")}})

    def count_holders() -> int:
        # The list of all holders would exceed the limit of a message.
        write(tokens[0])
        return len(tokens)

    newest = max(tokens)
    return Probe(members.cpu_seconds, count_holders, {"fenced put": Request(lambda: write(newest))})


def parties(setup: Setup) -> Probe:
    members, leader = setup.members()
    writer = Writer(leader)
    opened = writer.open_leases(setup.size)
    arrivals = ({"claiming": {"arrive": {"lease": lease, "name": b"barrier", "parties": setup.size}}} for lease in opened)
    (number,) = {response.claimed.place.round for response in writer.write_each(arrivals)}
    party = {"lease": opened[0], "name": b"barrier"}

    def leave() -> int:
        return int(writer.write({"claiming": {"leave": party | {"round": number}}}).claimed.place.missing) + 1

    rows = {"`Leave`": Request(leave), "`Await`": Request(lambda: leader.call("Kv.Await", party=party | {"leaving": True}))}
    return Probe(members.cpu_seconds, leave, rows)


def attach_keys(writer: Writer, size: int) -> int:
    (lease,) = writer.open_leases(1)
    writer.write_all({"on": {"lease": lease, "command": command}} for command in puts(size))
    return lease


def bearer(client: str) -> str:
    return f"Bearer {hashlib.sha256(client.encode()).hexdigest()}"


class Rules:
    """A file of access rules, whose clients may write all keys."""

    def __init__(self, setup: Setup, clients: Iterable[str]) -> None:
        self.file = setup.folder() / "access.toml"
        self.settings = f'[access]\nrules = "{self.file}"\n'
        self.text = ANONYMOUS_ADMIN
        self.add(clients)

    def add(self, clients: Iterable[str]) -> None:
        digests = {client: hashlib.sha256(bearer(client).split()[1].encode()).hexdigest() for client in clients}
        self.text += "".join(f'[clients.{client}]\ntoken_sha256 = ["{digest}"]\nwrite = [""]\n' for client, digest in digests.items())
        new = self.file.with_suffix(".new")
        new.write_text(self.text)
        new.replace(self.file)


def leased_keys(setup: Setup) -> Probe:
    rules, numbers = Rules(setup, ["owner"]), count()
    members, leader = setup.members(settings=rules.settings)
    writer = Writer(leader, bearer("owner"))
    lease = attach_keys(writer, setup.size)

    def renew() -> None:
        leader.call("Kv.KeepAlive", writer.token, lease=lease)

    def change_rules() -> None:
        client = f"client{next(numbers)}"
        rules.add([client])
        while leader.start("Kv.Status", {}, bearer(client)).await_code() != 0:
            pause(0.1)

    def attach_again() -> None:
        nonlocal lease
        expect(count_range(leader), 0, "the keys after the end of their lease")
        lease = attach_keys(writer, setup.size)
        settle(members.cpu_seconds)

    change_rules()
    rows = {
        "first keep-alive after a change of the access rules": Request(renew, change_rules),
        "end of the lease, for each key": Request(lambda: writer.write({"claiming": {"close": lease}}), attach_again, setup.size),
    }
    return Probe(members.cpu_seconds, lambda: count_range(leader), rows)


def clients(setup: Setup) -> Probe:
    names = [f"client{number:08}" for number in range(setup.size)]
    members, leader = setup.members(settings=Rules(setup, names).settings)
    writer = Writer(leader, bearer(names[0]))
    writer.open_leases(OWNED_LEASES)
    others = [Writer(leader, bearer(name)).sessions[0] for name in names[1:]]

    def use_other_session() -> None:
        call = leader.start("Kv.Write", {"session": others[-1], "sequence": 1, "command": put(b"key")}, writer.token)
        expect(call.await_code(), NOT_FOUND, "the status of a write with another client's session")

    rows = {"write with another client's session": Request(use_other_session), "put of 1 MB (snapshots)": snapshots(members, writer, 18)}
    return Probe(members.cpu_seconds, lambda: len({writer.sessions[0], *others}), rows)
