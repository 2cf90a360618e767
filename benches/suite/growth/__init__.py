"""Measures how the cost of a request, or of an idle second, grows with a collection that the servers hold.

Each collection is filled on two sets of servers, to its size and to a hundredth of that. They then take turns.
"""

import signal
import sys
import time
import traceback
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager

from servers import Failure

from .. import machine, tables
from ..results import Sample
from ..rounds import ROUNDS, Run
from . import etcd, services, store, traces
from .probe import Collection, Probe, Request, Second, Setup, nothing, settle
from .rpc import pause

FACTOR = 100
ROUND_SECONDS = 0.3
# Some requests add to their collection, so their number must be small beside its size.
ROUND_REQUESTS_MAX = 100
# A row gets no further round after this time.
ROW_SECONDS = 10
COLLECTION_SECONDS_MAX = 200
# A collection may exceed its size by this share before the first request, because load generators do not stop exactly.
EXCESS_MAX = 0.05
QUICK_SIZE = 200

# A size is the documented limit, unless there is none or filling would take much longer than a minute.
COLLECTIONS = {
    "keys": Collection("key-value store", "keys", 1_000_000, store.keys),
    "sessions": Collection("key-value store", "sessions (limit)", 65_536, store.sessions),
    "watchers": Collection("key-value store", "watches of other keys", 4000, store.watchers),
    "changes": Collection("key-value store", "retained changes (limit)", 16_384, store.changes),
    "spaces": Collection("key-value store", "AP spaces (limit)", 256, store.spaces),
    "clients": Collection("key-value store", "clients in the access rules", 10_000, store.clients),
    "leases": Collection("leases", "leases (limit)", 1 << 20, store.leases),
    "leased-keys": Collection("leases", "keys of one lease", 100_000, store.leased_keys),
    "waiters": Collection("locks", "waiters for one lock", 1 << 20, store.waiters),
    "holders": Collection("locks", "readers of one lock", 1 << 20, store.holders),
    "parties": Collection("barriers", "parties of a round", 200_000, store.parties),
    "registers": Collection("registers", "registers", 200_000, services.registers),
    "past-transactions": Collection("transactions", "earlier transactions", 200_000, services.past_transactions),
    "open-transactions": Collection("transactions", "prepared transactions", 16_000, services.open_transactions),
    "lock-waiters": Collection("transactions", "waiters for a key (limit)", 1024, services.lock_waiters),
    "sagas": Collection("sagas", "finished sagas", 100_000, services.finished_sagas),
    "participants": Collection("sagas", "participants with a waiting saga", 10_000, services.participants),
    "messages": Collection("feed", "retained messages", 15_000, services.messages),
    "saved-keys": Collection("backups", "keys", 50_000, services.saved_keys),
    "saved-messages": Collection("backups", "messages (limit)", 16_384, services.saved_messages),
    "etcd-keys": Collection("`quorate-etcd`", "keys", 100_000, etcd.keys),
    "etcd-leases": Collection("`quorate-etcd`", "leases", 20_000, etcd.leases),
    "etcd-leased-keys": Collection("`quorate-etcd`", "keys of one lease, with users", 100_000, etcd.leased_keys),
    "etcd-slow-watchers": Collection("`quorate-etcd`", "watchers of an unread stream", 50_000, etcd.slow_watchers),
    "etcd-quiet-watchers": Collection("`quorate-etcd`", "watchers", 10_000, etcd.quiet_watchers),
    "open-traces": Collection("collector", "open traces", 500_000, traces.open_traces),
    "stored-traces": Collection("collector", "stored traces of a cluster", 100_000, traces.stored_traces),
    "operations": Collection("history check", "operations, of which 2 % time out", 200_000, traces.operations),
}


@contextmanager
def time_limit(seconds: int) -> Iterator[None]:
    def expire(*_: object) -> None:
        raise Failure(f"it has not ended within {seconds} s; try a smaller --size")

    signal.signal(signal.SIGALRM, expire)
    signal.alarm(seconds)
    try:
        yield
    finally:
        signal.alarm(0)


def time_request(probe: Probe, request: Request) -> float:
    """One round. Returns the CPU seconds for each request or item."""
    end, sent, before = time.monotonic() + ROUND_SECONDS, 0, probe.cpu_seconds()
    while sent == 0 or (request.reset is nothing and sent < ROUND_REQUESTS_MAX and time.monotonic() < end):
        request.send()
        sent += 1
    used = probe.cpu_seconds() - before
    request.reset()
    return used / sent / request.items


def time_row(run: Run, probes: Mapping[int, Probe], row: str) -> dict[str, list[Sample]]:
    """Returns the samples of each size."""
    loads = {size: probe.rows[row] for size, probe in probes.items()}
    times: dict[int, list[float]] = {size: [] for size in probes}
    begun, ticks = time.monotonic(), machine.Ticks.read()
    if requests := {size: load for size, load in loads.items() if isinstance(load, Request)}:
        for number in range(run.size(ROUNDS)):
            for size in list(probes)[:: -1 if number % 2 else 1]:
                times[size].append(time_request(probes[size], requests[size]))
            if time.monotonic() - begun > ROW_SECONDS:
                break
    else:
        # Both sizes are measured at once, and in one round, because a median could miss a periodic task.
        before = {size: probe.cpu_seconds() for size, probe in probes.items()}
        for second in range(run.size(max(load.seconds for load in loads.values() if isinstance(load, Second)))):
            for load in loads.values():
                load.send()
            pause(begun + second + 1 - time.monotonic())
        times = {size: [(probe.cpu_seconds() - before[size]) / (time.monotonic() - begun)] for size, probe in probes.items()}
    shares = machine.Ticks.read().shares_since(ticks)
    return {str(size): [{"cpu": seconds * 1e6, **shares} for seconds in times[size]] for size in sorted(probes)}


def check_size(probe: Probe, size: int, excess_max: float) -> None:
    if not size <= (found := probe.count()) <= size + excess_max:
        raise Failure(f"the collection has {found} items instead of {size}")


def measure_collection(run: Run, collection: Collection, large: int) -> dict[str, dict[str, list[Sample]]]:
    rows = {}
    with ExitStack() as stack, time_limit(COLLECTION_SECONDS_MAX * max(1, -(-large // collection.size))):
        probes = {size: collection.fill(Setup(run.programs, size, large, stack)) for size in (large, round(large / FACTOR))}
        for size, probe in probes.items():
            check_size(probe, size, size * EXCESS_MAX + 2)
            settle(probe.cpu_seconds)
        for row in probes[large].rows:
            label = tables.growth_label(collection.service, collection.title, row)
            rows[label] = time_row(run, probes, row)
            print(tables.growth_line(label, rows[label]), flush=True)
        # Leases could have expired, or transactions could have timed out.
        for size, probe in probes.items():
            check_size(probe, size, float("inf"))
    return rows


def factors(run: Run) -> None:
    """Measures the collections that the results lack. A collection that fails does not stop the others."""
    sys.path.insert(0, str(run.programs["grpc"]))
    results, failed = run.results, []
    table = results.samples.setdefault("growth", {})
    for name in results.collections or COLLECTIONS:
        collection, begun = COLLECTIONS[name], time.monotonic()
        prefix = tables.growth_label(collection.service, collection.title, "")
        if table.get(prefix) != {} and any(label.startswith(prefix) for label in table):
            continue
        table.pop(prefix, None)
        try:
            table |= measure_collection(run, collection, results.collection_size or run.size(collection.size, QUICK_SIZE))
            print(f"-- {name}: {time.monotonic() - begun:.0f} s", flush=True)
        except Exception as error:  # noqa: BLE001
            print(f"-- {name} has failed: {error if isinstance(error, Failure) else traceback.format_exc()}", flush=True)
            table[prefix] = {}
            failed.append(name)
        results.save(run.file)
    # A collection that was measured again returns to its place.
    order = [[collection.service, collection.title] for collection in COLLECTIONS.values()]
    results.samples["growth"] = dict(sorted(table.items(), key=lambda row: order.index(row[0].split(tables.SEPARATOR)[:2])))
    results.save(run.file)
    if failed:
        raise Failure(f"these collections have failed: {', '.join(failed)}")
