#!/usr/bin/env python3
"""Three nodes with 512 MiB of memory each, under more spans than they accept and 32 wide queries at once.

The test passes if
- no node is killed;
- spans are refused at times, and every request gets 200, or 429 or 503 with Retry-After;
- every query gets 200 or 503, and metrics that lack series say so;
- some queries are answered under the load, and every kind is afterwards.

Needs Linux and root.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import functools
import http.client
import itertools
import json
import random
import signal
import struct
import sys
import tempfile
import threading
import time
import urllib.parse
from pathlib import Path

import container
from corpus import attribute, field

SENDERS = 72
QUERIES = 32
# The traces that the queries read. Each has a value of its own in the attribute `text`.
TRACES = 12_000
WIDE = '{ resource.service.name = "wide" }'
RANGE = "/tempo/api/metrics/query_range"
KINDS = {
    "quantiles": (RANGE, {"q": WIDE + " | quantile_over_time(duration, 0.9) by (span.text)", "step": "5s"}),
    "rates": (RANGE, {"q": WIDE + " | rate() by (span.text)", "step": "5s"}),
    "search": ("/tempo/api/search", {"q": WIDE + " | select(span.text)", "limit": 1500}),
    "traces": ("/api/traces", {"service": "heavy", "limit": 300}),
}


def request(service, traces, text_bytes, is_open):
    """Traces of one span. An open one lacks its parent, and stays in memory."""
    now = struct.pack("<Q", time.time_ns() - 60_000_000_000)
    parent = field(4, b"a parent") if is_open else b""
    spans = b"".join(
        field(
            2,
            field(1, random.randbytes(16))
            + field(2, b"one span")
            + parent
            + field(5, b"operation")
            + (b"\x39" + now + b"\x41" + now)
            + field(9, attribute("text", random.randbytes(8).hex() * (text_bytes // 16))),
        )
        for _ in range(traces)
    )
    return field(1, field(1, field(1, attribute("service.name", service))) + field(2, spans))


def ask(port, path, body=None):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
        connection.request("POST" if body else "GET", path, body, {"Content-Type": "application/x-protobuf"})
        response = connection.getresponse()
        return response, response.read()


class Test:
    def __init__(self, nodes):
        self.nodes, self.stop = nodes, threading.Event()
        self.lock, self.counts = threading.Lock(), collections.Counter()

    def count(self, kind, status):
        with self.lock:
            self.counts[kind, status] += 1

    def wait(self, what, is_true):
        deadline = time.monotonic() + 300
        while time.monotonic() < deadline:
            for node in self.nodes:
                node.check()
            with contextlib.suppress(OSError):
                if is_true():
                    return
            time.sleep(0.2)
        raise SystemExit(f"FAILED: never happened: {what}")

    def is_settled(self):
        response, body = ask(self.nodes[0].query, "/api/quorate/cluster")
        return response.status == 200 and json.loads(body)["settled"] and len(json.loads(body)["nodes"]) == 3

    def is_sealed(self):
        return all(json.loads(ask(node.query, "/api/quorate/live")[1])["openTraces"] == 0 for node in self.nodes)

    def accepts(self, body):
        return ask(self.nodes[0].http, "/v1/traces", body)[0].status == 200

    def send(self, node):
        while not self.stop.is_set():
            response, body = ask(node.http, "/v1/traces", request("filler", 100, 32 << 10, True))
            self.count("spans", response.status)
            if response.status != 200:
                assert response.status in (429, 503) and response.getheader("Retry-After"), body
                time.sleep(1)

    def query(self, node, kind):
        """Returns whether the query was answered."""
        path, parameters = KINDS[kind]
        since = {"since": "3h", "allowPartial": "true"} if path == RANGE else {}
        response, body = ask(node.query, f"{path}?{urllib.parse.urlencode(parameters | since)}")
        self.count(kind, response.status)
        assert response.status in (200, 503), body[:500]
        if response.status == 200 and path == RANGE:
            assert response.getheader("Quorate-Warning"), f"{TRACES} series cannot be complete"
        return response.status == 200

    def keep_querying(self, node, kind):
        while not self.stop.wait(0.5):
            self.query(node, kind)

    def run(self, seconds):
        self.wait("the cluster is settled", self.is_settled)
        for _ in range(6):
            for body in request("wide", TRACES // 6, 16, False), request("heavy", 50, 64 << 10, False):
                self.wait("spans are accepted", functools.partial(self.accepts, body))
        self.wait("the traces are sealed", self.is_sealed)
        with concurrent.futures.ThreadPoolExecutor(SENDERS + QUERIES) as pool:
            try:
                nodes, kinds = itertools.cycle(self.nodes), itertools.cycle(KINDS)
                clients = [pool.submit(self.send, next(nodes)) for _ in range(SENDERS)]
                self.wait("spans are refused", lambda: self.counts["spans", 429])
                clients += [pool.submit(self.keep_querying, next(nodes), next(kinds)) for _ in range(QUERIES)]
                end = time.monotonic() + seconds
                self.wait(
                    "a query is answered",
                    lambda: (
                        any(client.done() for client in clients)
                        or (time.monotonic() > end and any(self.counts[kind, 200] for kind in KINDS))
                    ),
                )
            finally:
                self.stop.set()
                print("responses:", *(f"{kind} {status}: {n};" for (kind, status), n in sorted(self.counts.items())))
        for node in self.nodes:
            node.check()
        for client in clients:
            client.result()
        for kind in KINDS:
            self.wait(f"the query for {kind} is answered", functools.partial(self.query, self.nodes[0], kind))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", nargs="?", default="target/release/quorate")
    parser.add_argument("--seconds", type=float, default=60, help="least duration of the queries (60)")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-queries-")))
        peers = [f"127.0.0.1:{port}" for port in container.free_ports(3)]
        nodes = []
        for at, peer in enumerate(peers):
            groups = stack.enter_context(container.control_groups(f"{directory.name}-{at}", 512 << 20, 2))
            cluster = ["--peer", peer, "--cluster", "traces", "--join", ",".join(peers)]
            data, log = directory / f"data-{at}", directory / f"log-{at}"
            nodes.append(container.Collector(Path(options.binary).resolve(), data, groups, log, cluster))
            nodes[-1].start()
            stack.callback(nodes[-1].kill)
        stack.callback(lambda: print("peak resident memory, MiB:", *(node.peak_mib for node in nodes)))
        Test(nodes).run(options.seconds)
    print("PASSED")


if __name__ == "__main__":
    main()
