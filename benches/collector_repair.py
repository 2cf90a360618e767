#!/usr/bin/env python3
"""Measures how a collector cluster copes with a slow disk, and what comparing its copies costs.

slow-disk: strace delays each sync of one node by five seconds, while clients send traces to the three other nodes.
This is done to a follower and to the Raft leader.

comparison: three nodes take spans for a minute. Their CPU time is then measured without load, before and during a
round of comparisons. A round is paced by time, so it costs the same under load.
"""

import argparse
import json
import os
import subprocess
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from servers import Collectors, Failure, bench, interrupt_on_signals

SLOW_SECONDS = 45
LOAD_SECONDS = 60
IDLE_SECONDS = 90
# The second round begins after the load, the sealing of its traces, and the first idle period.
ROUND_SECONDS = 210
CONFIG = f'[cluster]\ncompare_interval = "{ROUND_SECONDS}s"\n'


def cores_until(cluster: Collectors, end: float) -> float:
    begun, before = time.monotonic(), cluster.cpu_seconds()
    time.sleep(end - begun)
    return (cluster.cpu_seconds() - before) / (time.monotonic() - begun)


def is_acknowledged(address: str) -> bool:
    """Sends enough traces that every owner gets some."""
    now = str(time.time_ns())
    span = {"name": "GET", "startTimeUnixNano": now, "endTimeUnixNano": now}
    spans = [
        span | {"traceId": os.urandom(16).hex(), "spanId": os.urandom(8).hex()}
        for _ in range(30)
    ]
    body = json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})
    url = f"http://{address}/v1/traces"
    headers = {"content-type": "application/json"}
    request = urllib.request.Request(url, body.encode(), headers)
    try:
        urllib.request.urlopen(request, timeout=60).close()
    except urllib.error.HTTPError:
        return False
    return True


def slow_disk(cluster: Collectors, is_leader: bool) -> str:
    nodes = cluster.nodes
    slow = next(node for node in nodes if cluster.is_leader(node) == is_leader)
    words = ["strace", "--follow-forks", "--trace=fdatasync,fsync"]
    words += ["--inject=fdatasync,fsync:delay_enter=5000000"]
    words += [f"--attach={cluster.processes[slow].child.pid}"]
    begun = time.monotonic()

    def client(node: int) -> list[tuple[float, float, bool]]:
        requests = []
        while (sent := time.monotonic() - begun) < SLOW_SECONDS:
            is_good = is_acknowledged(cluster.http[node])
            requests.append((sent, time.monotonic() - begun, is_good))
            time.sleep(0.25)
        return requests

    with subprocess.Popen(words, stderr=subprocess.DEVNULL) as strace:
        try:
            with ThreadPoolExecutor(len(nodes)) as pool:
                clients = pool.map(client, [node for node in nodes if node != slow])
                requests = [request for one in clients for request in one]
            if strace.poll() is not None:
                raise Failure("strace could not attach to the node")
        finally:
            strace.terminate()
    refused = [end for _, end, is_good in requests if not is_good]
    late = [end for sent, end, _ in requests if end - sent >= 3]
    return (
        f"{'leader' if is_leader else 'follower'}: {len(requests)} requests; "
        f"{len(refused)} refused, the last after {max(refused, default=0):.1f} s; "
        f"{len(late)} took 3 s or more, the last until {max(late, default=0):.1f} s"
    )


def comparison(cluster: Collectors, options: argparse.Namespace) -> str:
    # Each node's first round begins within five seconds, and finds an empty store.
    second_round = time.monotonic() + ROUND_SECONDS
    begun, before = time.monotonic(), cluster.cpu_seconds()
    bench(options.quorate, "otlp", "--endpoint", cluster.grpc[0], "--rate", options.rate, "--seconds", LOAD_SECONDS)
    loaded = (cluster.cpu_seconds() - before) / (time.monotonic() - begun)
    cores_until(cluster, second_round - IDLE_SECONDS - 10)
    idle = cores_until(cluster, second_round - 10)
    # This period has the start of the round, which works for half a second without a rest.
    comparing = cores_until(cluster, second_round - 10 + 2 * IDLE_SECONDS)
    return (
        f"cores: {loaded:.3f} under load, {idle:.4f} idle, {comparing:.4f} comparing; "
        f"comparing costs {(comparing - idle) / loaded:.1%} of the CPU under load"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", help="the binary")
    parser.add_argument("what", choices=["slow-disk", "comparison"])
    parser.add_argument("--rate", type=int, default=20_000, help="spans a second")
    options = parser.parse_args()
    if options.what == "comparison":
        with Collectors(options.quorate, 3, CONFIG) as cluster:
            print(comparison(cluster, options))
        return
    for is_leader in (False, True):
        with Collectors(options.quorate, 4, CONFIG) as cluster:
            print(slow_disk(cluster, is_leader), flush=True)


if __name__ == "__main__":
    interrupt_on_signals()
    try:
        main()
    except Failure as failure:
        sys.exit(str(failure))
