"""The collections of `quorate-etcd`."""

from functools import partial

from servers import Etcd, fetch, metric

from .probe import Probe, Request, Second, Setup, expect, settle
from .rpc import Call, Connection, Fields, batches, pause, poll
from .store import STEPS_MAX, key

ALL_KEYS = {"key": b"key/", "range_end": b"key0"}
PAGE_KEYS = 500
DAY_SECONDS = 86_400
# More than the connection's window and the server's queue for a stream.
STALL_MEGABYTES = 6


def start(setup: Setup, *options: str) -> tuple[Etcd, Connection]:
    server = setup.stack.enter_context(Etcd(setup.programs["quorate-etcd"], 1, options))
    server.wait_until(lambda: "true" in fetch(server.endpoints, "/health"), "quorate-etcd is not healthy", 0.1)
    return server, setup.connect(server.endpoints)


def put_keys(member: Connection, size: int, value: bytes, lease: int = 0) -> int:
    """Returns the last revision."""
    steps: list[Fields] = [{"request_put": {"key": key(number), "value": value, "lease": lease}} for number in range(size)]
    responses = member.call_each("KV.Txn", ({"success": batch} for batch in batches(steps, STEPS_MAX)), at_once=8)
    return max(int(response.header.revision) for response in responses)


def keys(setup: Setup) -> Probe:
    server, member = start(setup)
    earlier = put_keys(member, setup.size, b"old")
    put_keys(member, setup.size, b"new")

    def page(revision: int, value: bytes) -> int:
        (response,) = member.start("KV.Range", ALL_KEYS | {"limit": PAGE_KEYS, "revision": revision}).finish()
        expect(response.kvs[0].value, value, "the first value of a page")
        return int(response.count)

    def for_each_key(method: str) -> Request:
        return Request(lambda: member.start(method, {}).finish(), items=setup.size)

    rows = {
        "put": Request(lambda: member.call("KV.Put", key=b"other", value=b"value")),
        f"page of {PAGE_KEYS} keys, with the count of all": Request(partial(page, 0, b"new")),
        "that page before a change of all keys": Request(partial(page, earlier, b"old")),
        **{f"`{name}`, for each key": for_each_key(f"Maintenance.{name}") for name in ("HashKV", "Snapshot", "Defragment")},
    }
    return Probe(server.cpu_seconds, partial(page, 0, b"new"), rows)


def leases(setup: Setup) -> Probe:
    server, member = start(setup)
    member.call_each("Lease.LeaseGrant", ({"TTL": DAY_SECONDS} for _ in range(setup.size)))

    def listed() -> int:
        return len(member.call("Lease.LeaseLeases").leases)

    rows: dict[str, Request | Second] = {"idle second": Second(), "`LeaseLeases`, for each lease": Request(listed, items=setup.size)}
    return Probe(server.cpu_seconds, listed, rows)


def leased_keys(setup: Setup) -> Probe:
    server, member = start(setup, "--bcrypt-cost=4")
    lease = member.call("Lease.LeaseGrant", TTL=DAY_SECONDS).ID
    put_keys(member, setup.size, b"value", lease)
    for name in ("root", "user"):
        member.call("Auth.UserAdd", name=name, password=name)
        member.call("Auth.RoleAdd", name=name)
        member.call("Auth.UserGrantRole", user=name, role=name)
    member.call("Auth.RoleGrantPermission", name="user", perm={"permType": "READWRITE", **ALL_KEYS})
    member.call("Auth.AuthEnable")
    token = member.call("Auth.Authenticate", name="user", password="user").token
    renewals = member.open("Lease.LeaseKeepAlive", token)

    def renew() -> None:
        member.send(renewals, [{"ID": lease}])
        expect(renewals.take()[0].TTL, DAY_SECONDS, "the renewed time to live")

    rows = {"keep-alive": Request(renew), "put with that lease": Request(lambda: member.call("KV.Put", token, key=key(0), lease=lease))}
    return Probe(server.cpu_seconds, lambda: len(member.call("Lease.LeaseTimeToLive", token, ID=lease, keys=True).keys), rows)


def watch(connection: Connection, size: int, **request: object) -> Call:
    stream = connection.open("Watch.Watch")
    connection.send(stream, ({"create_request": request} for _ in range(size)))
    expect(sum(one.created and not one.canceled for one in stream.take(size)), size, "the created watchers")
    return stream


def count_watchers(server: Etcd) -> int:
    return metric(server.endpoints, "etcd_debugging_mvcc_watcher_total")


def slow_watchers(setup: Setup) -> Probe:
    """The client of one stream stops reading, and then its watchers miss a change."""
    server, member = start(setup)

    def stall() -> tuple[Connection, Call]:
        reader = setup.connect(server.endpoints)
        stream = watch(reader, setup.size, key=b"missed")
        reader.send(stream, [{"create_request": {"key": b"large"}}])
        stream.take()
        reader.is_stalled = True
        for _ in range(STALL_MEGABYTES):
            member.call("KV.Put", key=b"large", value=bytes(1_000_000))
        member.call("KV.Put", key=b"missed")
        settle(server.cpu_seconds)
        return reader, stream

    reader, stream = stall()

    def count_behind() -> int:
        served = sum(event.kv.key == b"missed" for response in stream.responses for event in response.events)
        return count_watchers(server) - 1 - served

    def close() -> None:
        reader.close()
        poll(lambda: count_watchers(server) == 0)

    def stall_again() -> None:
        nonlocal reader, stream
        reader, stream = stall()

    rows = {
        "put of another key": Request(lambda: member.call("KV.Put", key=b"other")),
        "end of the stream, for each watcher": Request(close, stall_again, setup.size),
    }
    return Probe(server.cpu_seconds, count_behind, rows)


def quiet_watchers(setup: Setup) -> Probe:
    server, member = start(setup, "--watch-progress-notify-interval=1s")
    stream = watch(member, setup.size, key=b"quiet", progress_notify=True)

    def notified() -> int:
        stream.responses.clear()
        pause(1.5)
        return len({response.watch_id for response in stream.responses})

    return Probe(server.cpu_seconds, notified, {"second with a progress notification for each": Second()})
