#!/usr/bin/env python3
"""Fails if a collector cluster exceeds a limit on its page faults or wake-ups. These counts depend on timing.

Needs Linux and an optimised build.
"""

import argparse
import re
import sys
import time
from pathlib import Path

from servers import Collectors, Failure, fetch, interrupt_on_signals

# Longer than the quiet window, so that traces are sealed as fast as they arrive.
WARM_UP_SECONDS = 8
# Longer than a cluster takes to slow its probes down.
REST_SECONDS = 13

# benches/README.md explains these limits.
FAULTS_PER_SPAN_MAX = 0.15
IDLE_WAKE_UPS_MAX = 380


def counts(cluster: Collectors) -> dict[str, float]:
    """The totals of all nodes."""
    cluster.check_running()
    metrics = "".join(fetch(address, "/metrics") for address in cluster.query)
    processes = [Path(f"/proc/{cluster.processes[node].child.pid}") for node in cluster.nodes]
    stats = [(one / "stat").read_text().rsplit(")")[-1] for one in processes]
    threads = "".join(read(status) for one in processes for status in one.glob("task/*/status"))
    return {
        "seconds": time.monotonic(),
        "faults": sum(int(stat.split()[7]) for stat in stats),
        "wake-ups": total("voluntary_ctxt_switches:", threads),
        "spans": total("quorate_spans_accepted_total", metrics),
    }


def read(path: Path) -> str:
    """The text of a file; nothing for a thread that has just ended."""
    try:
        return path.read_text()
    except (FileNotFoundError, ProcessLookupError):
        return ""


def total(name: str, text: str) -> int:
    return sum(map(int, re.findall(rf"^{name}\s+(\d+)$", text, re.MULTILINE)))


def measure(options: argparse.Namespace, rate: int) -> dict[str, float]:
    """The growth of the counts in the steady state."""
    with Collectors(options.quorate, 3) as cluster:
        if rate:
            words = [options.quorate, "bench", "otlp", "--endpoint", cluster.grpc[0], "--traces", 1000, "--rate", rate]
            cluster.spawn(*words, "--warmup-seconds", 0, "--seconds", options.seconds + 60)
        time.sleep(WARM_UP_SECONDS if rate else REST_SECONDS)
        before = counts(cluster)
        time.sleep(options.seconds)
        return {name: count - before[name] for name, count in counts(cluster).items()}


def check(options: argparse.Namespace) -> None:
    load, idle = measure(options, options.rate), measure(options, 0)
    rows = [
        ("page faults per span", load["faults"] / load["spans"], options.faults_max),
        ("idle wake-ups a second", idle["wake-ups"] / idle["seconds"], IDLE_WAKE_UPS_MAX),
    ]
    for name, count, limit in rows:
        print(f"{name}: {count:.3f} (limit {limit})")
    if not all(0 < count <= limit for _, count, limit in rows):
        raise Failure("a count exceeds its limit, or was not measured")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=["check"])
    parser.add_argument("quorate", help="the binary")
    parser.add_argument("--rate", type=int, default=20_000, help="spans per second")
    parser.add_argument("--seconds", type=int, default=20, help="after the warm-up")
    parser.add_argument("--faults-max", type=float, default=FAULTS_PER_SPAN_MAX, help="page faults per span")
    try:
        check(parser.parse_args())
    except Failure as failure:
        sys.exit(str(failure))


if __name__ == "__main__":
    interrupt_on_signals()
    main()
