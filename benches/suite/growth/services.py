"""The collections of registers, transactions, sagas, the feed and backups."""

import json
import subprocess
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import replace
from itertools import count
from typing import Any

from servers import Failure, Members, bench, environment, is_listening, run

from .probe import Probe, Request, Second, Setup, expect, settle
from .rpc import CALLS_AT_ONCE, Connection, Fields, batches, poll
from .store import Writer, count_keys, key, put, puts

COMMITTED, ABORTED, NOT_KNOWN = 1, 2, 0
# With these ticks, a coordinator waits for minutes for a vote, and the store still elects a leader in seconds.
LONG_TICKS = "[raft]\ntick_ms = 2000\nheartbeat_ticks = 1\nelection_ticks = [2, 4]\n"
TRANSACTIONS_PER_SECOND_MAX = 20_000
HOUR_MS = 3_600_000


def registers(setup: Setup) -> Probe:
    members, member = setup.members()
    options = ["--clients", min(256, setup.size), "--operations", setup.size, "--value-bytes", 8, "--warmup-seconds", 0, "--timeout-seconds", 60]
    bench(setup.quorate, "paxos", "--endpoints", members.endpoints, *options)
    member, numbers = setup.connect(member.address), count()
    rows = {"proposal": Request(lambda: member.call("Registers.Propose", key=key(next(numbers)), value=b"value"))}
    return Probe(members.cpu_seconds, lambda: member.call("Registers.Status").known, rows)


class Coordinator:
    """Runs transactions that one member coordinates."""

    def __init__(self, setup: Setup, members: Members, member: int = 1) -> None:
        self.connection, self.nonces = setup.connect(members.clients[member - 1]), count(1)

    def requests(self, keys: Iterable[bytes], participants: Iterable[int], operation: Fields | None = None) -> list[Fields]:
        """A transaction for each key. The nonce makes an id unique, so one call of `NewId` is enough."""
        new = self.connection.call("Transactions.NewId").id
        return [
            {
                "id": {"coordinator": new.coordinator, "epoch": new.epoch, "number": new.number, "nonce": next(self.nonces)},
                "shares": [{"member": member, "operations": [{"key": name, **(operation or {"add": 1})}]} for member in participants],
            }
            for name in keys
        ]

    def commit(self, size: int = 1) -> None:
        for response in self.connection.call_each("Transactions.Run", self.requests([b"own/%d" % at for at in range(size)], [1, 2])):
            expect(response.outcome, COMMITTED, f"the outcome of a transaction ({response.reason})")


def past_transactions(setup: Setup) -> Probe:
    members, _ = setup.members(3)
    coordinator = Coordinator(setup, members)

    def begun() -> int:
        """A new id has the number of the member's latest transaction."""
        with ExitStack() as stack:
            return sum(stack.enter_context(Connection(address)).call("Transactions.NewId").id.number for address in members.clients)

    while (left := setup.size - begun()) > 0:
        # The load generator runs for whole seconds, so it stops well before the size.
        if seconds := min(left // TRANSACTIONS_PER_SECOND_MAX, 5):
            options = [f"--endpoints={members.endpoints}", "--clients=256", f"--seconds={seconds}", "--warmup-seconds=0"]
            ended = subprocess.run([setup.quorate, "bench", "txn", *options], env=environment(None), capture_output=True, text=True, check=False)
            # Status 1 reports aborts, which count as earlier transactions too.
            if ended.returncode not in (0, 1):
                raise Failure(f"`quorate bench txn` has failed: {ended.stderr[-2000:]}")
        else:
            coordinator.commit(min(left, CALLS_AT_ONCE))
    return Probe(members.cpu_seconds, begun, {"transaction": Request(coordinator.commit)})


def in_doubt(member: Connection) -> int:
    return int(member.call("Transactions.Status").in_doubt_total)


def with_prepared(setup: Setup, size: int) -> tuple[Members, Coordinator, Connection]:
    """Leaves transactions open at member 1 and prepared at member 2, because member 3 is down and does not vote."""
    members, _ = setup.members(3, LONG_TICKS)
    coordinator, participant = Coordinator(setup, members), setup.connect(members.clients[1])
    coordinator.commit()
    members.processes.pop().kill()
    prepared = 0
    for batch in batches(coordinator.requests(map(key, range(size)), [2, 3]), 2 * CALLS_AT_ONCE):
        prepared += len(batch)
        with Connection(members.clients[0]) as caller:
            for request in batch:
                caller.start("Transactions.Run", request)
            poll(lambda: in_doubt(participant) >= prepared)  # noqa: B023
    return members, coordinator, participant


def open_transactions(setup: Setup) -> Probe:
    members, coordinator, participant = with_prepared(setup, setup.size)
    (unused,) = coordinator.requests([b""], [2])

    def status() -> None:
        expect(participant.call("Transactions.Outcome", id=unused["id"]).outcome, NOT_KNOWN, "the outcome for an unused id")

    def restart() -> None:
        nonlocal participant
        members.processes[1].kill()
        members.processes[1].start()
        poll(lambda: is_listening(participant.address))
        participant = setup.connect(participant.address)
        poll(lambda: in_doubt(participant) >= setup.size)

    rows = {
        "transaction": Request(coordinator.commit),
        "list of other keys": Request(lambda: participant.call("Transactions.List", start=b"other/", end=b"other0")),
        "status of a transaction": Request(status),
        "restart of a participant": Request(restart),
    }
    return Probe(members.cpu_seconds, lambda: in_doubt(participant), rows)


def lock_waiters(setup: Setup) -> Probe:
    """A transaction waits for a lock for only 100 ms, so the waiters arrive in one write with the timed transactions.

    Each burst has the same number of aborts: the transactions that do not wait have a condition that fails.
    """
    members, _, _ = with_prepared(setup, 1)
    # A coordinator that is the only participant reports an abort without asking the other members.
    coordinator, commits, waited = Coordinator(setup, members, 2), setup.larger_size // 4, 0

    def burst() -> None:
        nonlocal waited
        requests = coordinator.requests([b"absent"] * (setup.larger_size - setup.size), [2], {"expect": b"value"})
        requests += coordinator.requests([key(0)] * setup.size, [2])
        requests += coordinator.requests([b"own/%d" % at for at in range(commits)], [2])
        responses = coordinator.connection.call_each("Transactions.Run", requests, len(requests))
        expect(sum(response.outcome == COMMITTED for response in responses), commits, "the commits of a burst")
        waited = sum(response.outcome == ABORTED and "is locked" in response.reason for response in responses)

    burst()
    return Probe(members.cpu_seconds, lambda: waited, {"transaction of a burst": Request(burst, items=setup.larger_size + commits)})


def saga(progress: object, program: list[str], **marks: object) -> bytes:
    """The stored form of a saga with one step."""
    stored = {"steps": [json.dumps({"do": program, "undo": []})], "progress": {"steps": 1, "at": progress}, **marks, "stuck": None}
    return json.dumps(stored, separators=(",", ":")).encode()


def store_sagas(writer: Writer, sagas: Iterable[bytes]) -> None:
    steps = (put(b"saga/%08d" % number, value) for number, value in enumerate(sagas))
    writer.write_all({"transaction": {"then": batch}} for batch in batches(steps, 128))


def listed_sagas(setup: Setup, members: Members) -> list[Any]:
    return [json.loads(line) for line in run(setup.quorate, "saga", "list", "--json", "--endpoints", members.endpoints).splitlines()]


def finished_sagas(setup: Setup) -> Probe:
    members, leader = setup.members()
    writer = Writer(leader)
    store_sagas(writer, (saga("Done", []) for _ in range(setup.size)))
    rows = {"second with one put (count of stuck sagas)": Second(lambda: writer.write(put(key(0))), seconds=20)}
    return Probe(members.cpu_seconds, lambda: sum(one["status"] == "done" for one in listed_sagas(setup, members)), rows)


def participants(setup: Setup) -> Probe:
    """Each participant is a program that does not exist, and has one saga that waits for an hour."""
    members, leader = setup.members()
    writer, numbers, now_ms = Writer(leader), count(), time.time_ns() // 10**6
    wait = {"why": "busy", "since_ms": now_ms, "until_ms": now_ms + HOUR_MS, "pause_ms": HOUR_MS, "history": {}}
    store_sagas(writer, (saga({"Doing": 0}, [f"{members.folder}/program{at}"], started=True, waiting=wait) for at in range(setup.size)))
    members.spawn(setup.quorate, "saga", "work", "--run-programs", "--endpoints", members.endpoints)

    def submit() -> None:
        name = b"saga/new-%d" % next(numbers)
        revision = writer.write(put(name, saga({"Doing": 0}, []))).revision
        watch = leader.start("Kv.Watch", {"start": name, "end": name + b"\0", "after": revision})
        while b'"Done"' not in watch.take()[0].value:
            pass
        leader.cancel(watch)

    submit()
    rows = {"saga, with the worker's time": Request(submit)}
    return Probe(members.cpu_seconds, lambda: sum("waiting" in one for one in listed_sagas(setup, members)), rows)


def publish(member: Connection, size: int) -> None:
    """Two authors take turns, as in a chat."""
    published = member.call("Feed.Status").published
    for batch in batches(({"author": f"author{at % 2}", "body": b"message"} for at in range(size)), 1024):
        published = member.call("Feed.Publish", client=1, number=published + 1, since=published, messages=batch).published


def count_messages(member: Connection) -> int:
    status = member.call("Feed.Status")
    return int(status.position - status.kept_from + 1)


def messages(setup: Setup) -> Probe:
    members, member = setup.members()
    publish(member, setup.size)
    return Probe(members.cpu_seconds, lambda: count_messages(member), {"status, and a new message": Request(lambda: publish(member, 1))})


def restore(setup: Setup, title: str, fill: Callable[[Connection], None], count_items: Callable[[Connection], int]) -> Probe:
    """Each restore goes into a new member."""
    source, saved = setup.members()
    fill(saved)
    file, stack = source.folder / "backup", setup.stack.enter_context(ExitStack())
    run(setup.quorate, "backup", "save", file, "--endpoints", source.endpoints)
    size = count_items(saved)
    target, _ = replace(setup, stack=stack).members()

    def check_and_replace() -> None:
        nonlocal target
        with Connection(target.endpoints) as restored:
            expect(count_items(restored), size, "the restored items")
        stack.close()
        target, _ = replace(setup, stack=stack).members()
        settle(target.cpu_seconds)

    request = Request(lambda: run(setup.quorate, "backup", "restore", file, "--endpoints", target.endpoints), check_and_replace, size)
    return Probe(lambda: target.cpu_seconds(), lambda: size, {title: request})


def saved_keys(setup: Setup) -> Probe:
    return restore(setup, "restore, for each key", lambda member: Writer(member).write_all(puts(setup.size)), count_keys)


def saved_messages(setup: Setup) -> Probe:
    return restore(setup, "restore, for each message", lambda member: publish(member, setup.size), count_messages)
