#!/usr/bin/env python3
"""Measures the CPU time, page faults, syncs and wake-ups of collectors.

`load` and `idle` run all given binaries at the same time, so that other work on the machine affects them alike. Ratios are
relative to the first. `check` fails if a cluster exceeds a limit on one of the counts that depend on timing. Needs Linux
and an optimised build; `check` also needs strace.
"""

import argparse
import json
import re
import subprocess
import tempfile
import time
import urllib.request
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

# Longer than the quiet window, so that traces are sealed as fast as they arrive.
WARM_UP_SECONDS = 8
# Longer than a cluster takes to slow its probes down.
REST_SECONDS = 13

# docs/benchmarks/collector.md explains these limits.
FAULTS_PER_SPAN_MAX = 0.15
SYNCS_PER_REQUEST_MAX = 4.0
IDLE_WAKE_UPS_MAX = 380


@dataclass
class Usage:
    """Totals of all nodes, except for the CPU time."""

    seconds: float
    cpu_seconds: list[float]
    faults: int
    wake_ups: int
    syncs: int
    spans: int
    requests: int

    def since(self, before: "Usage") -> "Usage":
        return Usage(
            self.seconds - before.seconds,
            [a - b for a, b in zip(self.cpu_seconds, before.cpu_seconds, strict=True)],
            self.faults - before.faults,
            self.wake_ups - before.wake_ups,
            self.syncs - before.syncs,
            self.spans - before.spans,
            self.requests - before.requests,
        )


class Nodes:
    """One collector, or a cluster with two copies, on 20 ports from `port`."""

    def __init__(
        self, stack: ExitStack, binary: str, count: int, port: int, count_syncs: bool
    ) -> None:
        self.port, self.entry = port, f"127.0.0.1:{port + 19}"
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.pids = []
        for node in range(count):
            words = [binary, "collector", "--data", str(self.folder / str(node))]
            words += ["--grpc", self.entry if node == 0 else "127.0.0.1:0"]
            words += ["--http", "127.0.0.1:0", "--query", f"127.0.0.1:{port + node}"]
            if count > 1:
                words += ["--peer", f"127.0.0.1:{port + 9 + node}"]
                words += ["--join", f"127.0.0.1:{port + 9}"] if node else []
            if count_syncs:
                strace = ["strace", "-D", "-f", "--seccomp-bpf", "-efsync,fdatasync"]
                words = [*strace, "-o", str(self.folder / f"{node}.syncs"), *words]
            self.pids.append(start(stack, words))

    def get(self, node: int, path: str) -> str:
        url = f"http://127.0.0.1:{self.port + node}{path}"
        with urllib.request.urlopen(url, timeout=60) as answer:
            return str(answer.read().decode())

    def is_ready(self) -> bool:
        try:
            if len(self.pids) == 1:
                return bool(self.get(0, "/api/services"))
            status = json.loads(self.get(0, "/api/quorate/cluster"))
        except OSError:
            return False
        return bool(status["settled"]) and len(status["nodes"]) == len(self.pids)

    def usage(self) -> Usage:
        metrics = "".join(self.get(node, "/metrics") for node in range(len(self.pids)))
        processes = [Path(f"/proc/{pid}") for pid in self.pids]
        stats = [(one / "stat").read_text().rsplit(")")[-1] for one in processes]
        threads = "".join(
            read(status) for one in processes for status in one.glob("task/*/status")
        )
        return Usage(
            seconds=time.monotonic(),
            # The id that clock_getcpuclockid returns on Linux.
            cpu_seconds=[time.clock_gettime(~pid << 3 | 2) for pid in self.pids],
            faults=sum(int(stat.split()[7]) for stat in stats),
            wake_ups=total("voluntary_ctxt_switches:", threads),
            syncs=sum(read(one).count("sync(") for one in self.folder.glob("*.syncs")),
            spans=total("quorate_spans_accepted_total", metrics),
            requests=total(r"quorate_requests_total{.*}", metrics),
        )


def read(path: Path) -> str:
    """The text of a file; nothing for a thread that has just ended."""
    try:
        return path.read_text()
    except (FileNotFoundError, ProcessLookupError):
        return ""


def total(name: str, text: str) -> int:
    return sum(map(int, re.findall(rf"^{name}\s+(\d+)$", text, re.MULTILINE)))


def start(stack: ExitStack, words: list[str]) -> int:
    null = subprocess.DEVNULL
    process = stack.enter_context(subprocess.Popen(words, stdout=null, stderr=null))
    stack.callback(process.kill)
    return process.pid


def measure(
    options: argparse.Namespace, rate: int, count_syncs: bool = False
) -> list[Usage]:
    """The usage of each binary in the steady state."""
    with ExitStack() as stack:
        setups = [
            Nodes(stack, binary, options.nodes, 27400 + 20 * at, count_syncs)
            for at, binary in enumerate(options.binaries)
        ]
        deadline = time.monotonic() + 120
        while not all(setup.is_ready() for setup in setups):
            if time.monotonic() > deadline:
                raise SystemExit("the collectors did not become ready")
            time.sleep(0.1)
        for setup in setups if rate else []:
            words = [options.binaries[-1], "bench", "otlp", "--endpoint", setup.entry]
            words += ["--traces", "1000", "--rate", str(rate), "--warmup-seconds", "0"]
            start(stack, [*words, "--seconds", str(options.seconds + 60)])
        time.sleep(WARM_UP_SECONDS if rate else REST_SECONDS)
        before = [setup.usage() for setup in setups]
        time.sleep(options.seconds)
        return [one.usage().since(at) for one, at in zip(setups, before, strict=True)]


def print_load(options: argparse.Namespace) -> None:
    usages = measure(options, options.rate)
    costs = [sum(usage.cpu_seconds) * 1e6 / usage.spans for usage in usages]
    print(" spans/s  cpu_s/M  ratio  faults/span  binary")
    for usage, cost, binary in zip(usages, costs, options.binaries, strict=True):
        print(
            f"{usage.spans / usage.seconds:8.0f}{cost:9.2f}{cost / costs[0]:7.2f}"
            f"{usage.faults / usage.spans:13.3f}  {binary}"
        )


def print_idle(options: argparse.Namespace) -> None:
    for usage, binary in zip(measure(options, 0), options.binaries, strict=True):
        shares = ", ".join(f"{cpu / usage.seconds:.2%}" for cpu in usage.cpu_seconds)
        wake_ups = usage.wake_ups / usage.seconds
        print(f"{binary}: {shares} of a core, {wake_ups:.0f} wake-ups a second")


def check(options: argparse.Namespace) -> None:
    # strace slows the syncs down, so they are counted in a run of their own.
    runs = [measure(options, options.rate, traced) for traced in (False, True)]
    rows = []
    for load, traced, idle in zip(*runs, measure(options, 0), strict=True):
        rows += [
            ("page faults per span", load.faults / load.spans, FAULTS_PER_SPAN_MAX),
            ("syncs per request", traced.syncs / traced.requests, SYNCS_PER_REQUEST_MAX),
            ("idle wake-ups a second", idle.wake_ups / idle.seconds, IDLE_WAKE_UPS_MAX),
        ]
    for name, count, limit in rows:
        print(f"{name}: {count:.3f} (limit {limit})")
    if not all(0 < count <= limit for _, count, limit in rows):
        raise SystemExit("a count exceeds its limit, or was not measured")


def main() -> None:
    actions = {"load": print_load, "idle": print_idle, "check": check}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("action", choices=actions)
    parser.add_argument("binaries", nargs="+")
    parser.add_argument("--nodes", type=int, choices=range(1, 10), default=3)
    parser.add_argument("--rate", type=int, default=20_000, help="spans per second")
    parser.add_argument("--seconds", type=int, default=20, help="after the warm-up")
    options = parser.parse_args()
    actions[options.action](options)


if __name__ == "__main__":
    main()
