#!/usr/bin/env python3
"""Fills a collector's store, and fails if a new trace then takes over 1.5 times the CPU time that it takes in an empty store.

Needs Linux, a C compiler and an optimised build. benches/README.md describes the method.
"""

import argparse
import random
import statistics
import struct
import sys
import tempfile
import time
import urllib.request
from collections import Counter
from pathlib import Path
from typing import Any

from servers import Collectors, Failure, fetch, interrupt_on_signals, run

RATIO_MAX = 1.5
REQUEST_TRACES = 1000
# A round sends this many bursts to each store. With fewer, a new store would not write its traces from memory to its tables.
ROUND_BURSTS = 4
READS = 200
ID_BYTES = 16
# A short quiet window shortens the wait after each burst. All other settings are the defaults.
CONFIG = '[assembly]\nquiet = "100ms"\n'

# Rust's standard library counts the cores with this call.
AFFINITY = """
#define _GNU_SOURCE
#include <sched.h>
int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set) {
    CPU_ZERO_S(size, set);
    for (int core = 0; core < CORES; core++) CPU_SET_S(core, size, set);
    return 0;
}
"""


def field(number: int, value: bytes) -> bytes:
    """A length-delimited field of protobuf."""
    head, length = bytearray([number << 3 | 2]), len(value)
    while length >= 128:
        head.append(length & 127 | 128)
        length >>= 7
    return bytes(head) + bytes([length]) + value


def trace_ids(request: int) -> list[bytes]:
    """The random ids in the request with this number. They are the same in each run, so that a kept store can be read."""
    ids = random.Random(request).randbytes(ID_BYTES * REQUEST_TRACES)
    return [ids[at : at + ID_BYTES] for at in range(0, len(ids), ID_BYTES)]


def encode(ids: list[bytes]) -> bytes:
    """An OTLP request with one span for each trace."""
    now, placeholder = time.time_ns(), b"T" * ID_BYTES
    times = struct.pack("<BQBQ", 7 << 3 | 1, now - 1_000_000, 8 << 3 | 1, now)
    head, tail = field(2, field(1, placeholder) + field(2, b"one span") + field(5, b"get") + times).split(placeholder)
    resource = field(1, field(1, b"service.name") + field(2, field(1, b"shop")))
    return field(1, field(1, resource) + field(2, head + (tail + head).join(ids) + tail))


class Collector(Collectors):
    """One collector that sees `cores` cores. Without `data`, its store is new and temporary."""

    def __init__(self, program: str, cores: int, data: Path | None = None) -> None:
        super().__init__(program, 1, CONFIG)
        self.cores, self.data = cores, data

    def start(self) -> None:
        source, library = self.folder / "cores.c", self.folder / "cores.so"
        source.write_text(AFFINITY)
        run("cc", "-shared", "-fPIC", f"-DCORES={self.cores}", "-o", library, source)
        (self.folder / "collector.toml").write_text(self.config)
        if self.data:
            (self.folder / "0").symlink_to(self.data.resolve())
        self.started = time.monotonic()
        self.spawn(*self.command(0), env={"LD_PRELOAD": str(library)})

    def is_ready(self) -> bool:
        fetch(self.query[0], "/readyz")
        if self.processes[0].counter("status", "Threads") < self.cores:
            raise Failure(f"the collector does not see {self.cores} cores; a CPU quota or static linking prevents that")
        return True

    def stored(self) -> int:
        """The number of traces in the store, once no trace is open and all flushes and compactions have ended."""
        # The query takes CPU time for each open trace, so it is not sent to a busy collector.
        self.wait_until(lambda: self.is_idle() and self.live()["openTraces"] == 0, "the collector is still busy", pause_seconds=0.1)
        return int(self.live()["store"]["traces"])

    def live(self) -> Any:
        return self.get("/api/quorate/live")

    def send(self, traces: int) -> None:
        """Sends a burst of new traces, and waits until all are stored."""
        before = int(self.live()["store"]["traces"])
        for number in range(before // REQUEST_TRACES, (before + traces) // REQUEST_TRACES):
            body, headers = encode(trace_ids(number)), {"content-type": "application/x-protobuf"}
            request = urllib.request.Request(f"http://{self.http[0]}/v1/traces", body, headers)
            urllib.request.urlopen(request, timeout=60).close()
        if (added := self.stored() - before) != traces:
            raise Failure(f"{traces} traces were sent, but the store has grown by {added}")

    def is_idle(self) -> bool:
        """Whether no thread works or waits for a core or the disk. Low CPU use would not show that on a busy machine."""
        threads = Path(f"/proc/{self.processes[0].child.pid}/task")
        for _ in range(5):
            if any(stat.read_text().rsplit(")")[-1].split()[0] in "RD" for stat in threads.glob("*/stat")):
                return False
            time.sleep(0.02)
        return True

    def usage(self) -> Counter[str]:
        """The totals of the process, once it is idle."""
        traces, written = self.stored(), self.processes[0].counter("io", "wchar")
        return Counter(cpu_us=round(self.cpu_seconds() * 1e6), written=written, traces=traces)

    def cost(self, bursts: int, burst_traces: int) -> Counter[str]:
        """The usage for new traces, including the compactions that they cause."""
        before = self.usage()
        for _ in range(bursts):
            self.send(burst_traces)
        return self.usage() - before

    def read_ms(self, requests: range) -> list[float]:
        """The times of reads by id, for random traces of these requests."""
        times = []
        for _ in range(READS):
            trace = random.choice(trace_ids(random.choice(requests))).hex()
            begun = time.monotonic()
            found = self.get(f"/api/traces/{trace}")["data"][0]["traceID"]
            times.append((time.monotonic() - begun) * 1000)
            if int(found, 16) != int(trace, 16):
                raise Failure(f"a read of the trace {trace} has returned {found}")
        return times


def each(cost: Counter[str], name: str) -> float:
    return cost[name] / cost["traces"]


def fill(options: argparse.Namespace, data: Path) -> None:
    with Collector(options.quorate, options.cores[0], data) as collector:
        while (stored := collector.stored()) < options.traces:
            bursts = -(-min(options.traces // 10, options.traces - stored) // options.burst)
            cost = collector.cost(bursts, options.burst)
            figures = f"{each(cost, 'cpu_us'):.1f} µs and {each(cost, 'written'):.0f} bytes written for each"
            print(f"up to {stored + cost['traces']} traces: {figures}; peak memory {collector.peak_mib():.0f} MiB", flush=True)


def compare(options: argparse.Namespace, data: Path, cores: int) -> dict[str, float]:
    """Restarts the full store. It takes turns with empty ones, so that a change in the machine's speed affects both."""
    with Collector(options.quorate, cores, data) as full:
        start_seconds, start_cpu_seconds = time.monotonic() - full.started, full.cpu_seconds()
        stored, start_mib = full.stored(), full.peak_mib()
        reads_ms = full.read_ms(range(stored // REQUEST_TRACES))
        of_full, of_empty, empty_mib = Counter[str](), Counter[str](), 0.0
        for _ in range(options.rounds):
            with Collector(options.quorate, cores) as empty:
                # Without a warm-up, the first page faults of a process would make the empty store look more expensive.
                empty.send(options.burst)
                of_empty += empty.cost(ROUND_BURSTS, options.burst)
                empty_mib = max(empty_mib, empty.peak_mib())
            of_full += full.cost(ROUND_BURSTS, options.burst)
        return {
            "stored traces, millions": stored / 1e6,
            "CPU for a trace, empty store, µs": each(of_empty, "cpu_us"),
            "CPU for a trace, full store, µs": each(of_full, "cpu_us"),
            "ratio": each(of_full, "cpu_us") / each(of_empty, "cpu_us"),
            "written for a trace, empty store, bytes": each(of_empty, "written"),
            "written for a trace, full store, bytes": each(of_full, "written"),
            "peak memory, empty store, MiB": empty_mib,
            "peak memory, full store, MiB": full.peak_mib(),
            "peak memory of the start, MiB": start_mib,
            "start after `kill -9`, s": start_seconds,
            "CPU of that start, s": start_cpu_seconds,
            "read by id, median, ms": statistics.median(reads_ms),
            "read by id, slowest, ms": max(reads_ms),
        }


def measure(options: argparse.Namespace, data: Path) -> None:
    data.mkdir(mode=0o700, exist_ok=True)
    fill(options, data)
    columns = [compare(options, data, cores) for cores in options.cores]
    print(f"\n| visible cores | {' | '.join(map(str, options.cores))} |\n|---|{'--:|' * len(columns)}")
    for name in columns[0]:
        cells = (f"{column[name]:.{0 if column[name] >= 100 else 1 if column[name] >= 10 else 2}f}" for column in columns)
        print(f"| {name} | {' | '.join(cells)} |")
    if any(column["ratio"] > RATIO_MAX for column in columns):
        raise Failure(f"a ratio exceeds {RATIO_MAX}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", help="the binary")
    parser.add_argument("--traces", type=int, default=10_000_000, help="the size of the full store")
    parser.add_argument("--cores", type=int, nargs="+", default=[2, 8, 64], help="the numbers of visible cores")
    parser.add_argument("--burst", type=int, default=50_000, help=f"traces that are sent at once; a multiple of {REQUEST_TRACES}")
    parser.add_argument("--rounds", type=int, default=6, help=f"for each number of cores; a round has {ROUND_BURSTS} bursts")
    parser.add_argument("--data", type=Path, help="keep the full store in this folder, and reuse it in later runs")
    options = parser.parse_args()
    if options.rounds < 1 or not 0 < options.burst <= options.traces // 10 or options.burst % REQUEST_TRACES:
        parser.error(f"--rounds must be positive, and --burst a multiple of {REQUEST_TRACES} and at most a tenth of --traces")
    try:
        with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder:
            measure(options, options.data or Path(folder))
    except (Failure, OSError) as failure:
        sys.exit(str(failure))


if __name__ == "__main__":
    interrupt_on_signals()
    main()
