"""The collections of collectors, and the histories that `quorate history check` reads."""

import json
import random
import resource
import urllib.error
import urllib.request
from functools import partial
from http import HTTPStatus

from large_store import REQUEST_TRACES, encode, trace_ids
from servers import TIMEOUT_SECONDS, Collectors, fetch, metric, run

from .probe import Probe, Request, Second, Setup
from .rpc import poll

SESSIONS, KEYS = 10, 5
TIMEOUT_SHARE = 0.02


def is_accepted(request: urllib.request.Request) -> bool:
    """A collector that is starting or busy asks for a retry."""
    try:
        urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS).close()
    except urllib.error.HTTPError as error:
        if error.code == HTTPStatus.SERVICE_UNAVAILABLE:
            return False
        raise
    return True


def send_traces(collectors: Collectors, size: int) -> None:
    for first in range(0, size, REQUEST_TRACES):
        body, headers = encode(trace_ids(first)[: size - first]), {"content-type": "application/x-protobuf"}
        poll(partial(is_accepted, urllib.request.Request(f"http://{collectors.http[0]}/v1/traces", body, headers)))


def open_traces(setup: Setup) -> Probe:
    collector = setup.stack.enter_context(Collectors(setup.quorate, 1, '[assembly]\nquiet = "10m"\ndeadline = "10m"\nmemory = "1 GiB"\n'))
    send_traces(collector, setup.size)
    rows: dict[str, Request | Second] = {
        "`/metrics`": Request(lambda: fetch(collector.query[0], "/metrics")),
        "live status": Request(lambda: collector.get("/api/quorate/live")),
        "idle second": Second(),
    }
    return Probe(collector.cpu_seconds, lambda: metric(collector.query[0], "quorate_open_traces"), rows)


def stored_traces(setup: Setup) -> Probe:
    cluster = setup.stack.enter_context(Collectors(setup.quorate, 3, '[assembly]\nquiet = "100ms"\n[cluster]\ncompare_interval = "5s"\n'))
    send_traces(cluster, setup.size)

    def stored() -> int:
        """Each trace has two copies."""
        return sum(int(json.loads(fetch(address, "/api/quorate/live"))["store"]["traces"]) for address in cluster.query) // 2

    poll(lambda: stored() >= setup.size)
    return Probe(cluster.cpu_seconds, stored, {"idle second, comparing copies every 5 s": Second(seconds=10)})


def operations(setup: Setup) -> Probe:
    """As in Jepsen, a client whose write times out continues as a new session."""
    file, dice, sessions = setup.folder() / "history.json", random.Random(1), list(range(SESSIONS))
    values: dict[int, int] = {}
    with file.open("w") as history:
        for number in range(setup.size):
            client, key = dice.randrange(SESSIONS), dice.randrange(KEYS)
            is_unknown = dice.random() < TIMEOUT_SHARE
            is_write = is_unknown or dice.random() < 0.5
            if is_write:
                values[key] = number
            step = ["write" if is_write else "read", key, values.get(key)]
            end: dict[str, object] = {"outcome": "unknown"} if is_unknown else {"end": 2 * number + 1}
            print(json.dumps({"session": sessions[client], "start": 2 * number, "steps": [step], **end}), file=history)
            if is_unknown:
                sessions[client] = SESSIONS + number

    def check() -> int:
        return int(json.loads(run(setup.quorate, "history", "check", file, "--level", "causal", "--json"))["operations"])

    def cpu_seconds() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime

    return Probe(cpu_seconds, check, {"`--level causal`, for each operation": Request(check, items=setup.size)})
