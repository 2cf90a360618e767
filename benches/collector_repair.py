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
import tempfile
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from collector_cluster import Setup, wait_until_ready

GRPC_PORT, HTTP_PORT, QUERY_PORT, PEER_PORT = 27350, 27360, 27370, 27380
SLOW_SECONDS = 45
LOAD_SECONDS = 60
IDLE_SECONDS = 90
# The second round begins after the load, the sealing of its traces, and the first idle period.
ROUND_SECONDS = 210


class Cluster(Setup):
    def __init__(self, quorate: str, folder: Path, nodes: int) -> None:
        config = folder / "collector.toml"
        config.write_text(f'[cluster]\ncompare_interval = "{ROUND_SECONDS}s"\n')

        def command(node: int) -> list[str]:
            words = [quorate, "collector", "--config", str(config)]
            words += ["--data", str(folder / str(node))]
            words += ["--grpc", f"127.0.0.1:{GRPC_PORT + node}"]
            words += ["--http", f"127.0.0.1:{HTTP_PORT + node}"]
            words += ["--query", f"127.0.0.1:{QUERY_PORT + node}"]
            words += ["--peer", f"127.0.0.1:{PEER_PORT + node}"]
            return [*words, "--join", f"127.0.0.1:{PEER_PORT}"]

        super().__init__([command(node) for node in range(nodes)])

    def status(self, node: int) -> Any:
        url = f"http://127.0.0.1:{QUERY_PORT + node}/api/quorate/cluster"
        with urllib.request.urlopen(url, timeout=60) as answer:
            return json.load(answer)

    def is_ready(self) -> bool:
        status = self.status(0)
        return bool(status["settled"]) and len(status["nodes"]) == len(self.commands)

    def cores_until(self, end: float) -> float:
        begun, before = time.monotonic(), self.cpu_seconds()
        time.sleep(end - begun)
        return (self.cpu_seconds() - before) / (time.monotonic() - begun)


def is_acknowledged(node: int) -> bool:
    """Sends enough traces that every owner gets some."""
    now = str(time.time_ns())
    span = {"name": "GET", "startTimeUnixNano": now, "endTimeUnixNano": now}
    spans = [
        span | {"traceId": os.urandom(16).hex(), "spanId": os.urandom(8).hex()}
        for _ in range(30)
    ]
    body = json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})
    url = f"http://127.0.0.1:{HTTP_PORT + node}/v1/traces"
    headers = {"content-type": "application/json"}
    request = urllib.request.Request(url, body.encode(), headers)
    try:
        urllib.request.urlopen(request, timeout=60).close()
    except urllib.error.HTTPError:
        return False
    return True


def slow_disk(cluster: Cluster, is_leader: bool) -> str:
    nodes = range(len(cluster.commands))
    statuses = [cluster.status(node) for node in nodes]
    roles = [status["node"] == status["leader"] for status in statuses]
    slow = roles.index(is_leader)
    words = ["strace", "--follow-forks", "--trace=fdatasync,fsync"]
    words += ["--inject=fdatasync,fsync:delay_enter=5000000"]
    words += [f"--attach={cluster.processes[slow].pid}"]
    begun = time.monotonic()

    def client(node: int) -> list[tuple[float, float, bool]]:
        requests = []
        while (sent := time.monotonic() - begun) < SLOW_SECONDS:
            is_good = is_acknowledged(node)
            requests.append((sent, time.monotonic() - begun, is_good))
            time.sleep(0.25)
        return requests

    with subprocess.Popen(words, stderr=subprocess.DEVNULL) as strace:
        try:
            with ThreadPoolExecutor(len(nodes)) as pool:
                clients = pool.map(client, [node for node in nodes if node != slow])
                requests = [request for one in clients for request in one]
            if strace.poll() is not None:
                raise SystemExit("strace could not attach to the node")
        finally:
            strace.terminate()
    refused = [end for _, end, is_good in requests if not is_good]
    late = [end for sent, end, _ in requests if end - sent >= 3]
    return (
        f"{'leader' if is_leader else 'follower'}: {len(requests)} requests; "
        f"{len(refused)} refused, the last after {max(refused, default=0):.1f} s; "
        f"{len(late)} took 3 s or more, the last until {max(late, default=0):.1f} s"
    )


def comparison(cluster: Cluster, options: argparse.Namespace) -> str:
    # Each node's first round begins within five seconds, and finds an empty store.
    second_round = time.monotonic() + ROUND_SECONDS
    words = [options.quorate, "bench", "otlp", "--endpoint", f"127.0.0.1:{GRPC_PORT}"]
    words += ["--rate", str(options.rate), "--seconds", str(LOAD_SECONDS)]
    begun, before = time.monotonic(), cluster.cpu_seconds()
    subprocess.run(words, check=True)
    loaded = (cluster.cpu_seconds() - before) / (time.monotonic() - begun)
    cluster.cores_until(second_round - IDLE_SECONDS - 10)
    idle = cluster.cores_until(second_round - 10)
    # This period has the start of the round, which works for half a second without a rest.
    comparing = cluster.cores_until(second_round - 10 + 2 * IDLE_SECONDS)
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
    is_slow_disk = options.what == "slow-disk"
    for is_leader in [False, True] if is_slow_disk else [False]:
        with tempfile.TemporaryDirectory() as name:
            cluster = Cluster(options.quorate, Path(name), 4 if is_slow_disk else 3)
            try:
                wait_until_ready(cluster)
                if is_slow_disk:
                    print(slow_disk(cluster, is_leader), flush=True)
                else:
                    print(comparison(cluster, options))
            finally:
                cluster.stop()


if __name__ == "__main__":
    main()
