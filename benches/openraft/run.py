#!/usr/bin/env python3
"""Alternates Quorate and openraft under the same load, and prints the medians. Linux only.

See docs/benchmarks/openraft.md for the method.
"""

import argparse
import json
import os
import select
import socket
import statistics
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

SYSTEMS = ["quorate", "openraft"]
COLUMNS = {
    "writes/s": ",.0f",
    "CPU µs/write": ".2f",
    "leader syncs/write": ".4f",
    "disk bytes/write": ",.0f",
    "p50 ms": ".3f",
    "p99 ms": ".3f",
}
Process = subprocess.Popen[bytes]


def free_ports(count: int) -> str:
    with ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return ",".join(str(listener.getsockname()[1]) for listener in listeners)


def counters(processes: list[Process]) -> tuple[float, int]:
    """The CPU seconds of all processes, and the bytes that they have sent to the disk."""
    ticks = written = 0
    for process in processes:
        fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
        io = dict(line.split(": ") for line in Path(f"/proc/{process.pid}/io").read_text().splitlines())
        written += int(io["write_bytes"])
    return ticks / os.sysconf("SC_CLK_TCK"), written


def next_line(processes: list[Process], timeout: float) -> bytes:
    """Only the leader prints."""
    ready, _, _ = select.select([process.stdout for process in processes if process.stdout], [], [], timeout)
    line = ready[0].readline() if ready else b""
    if not line:
        raise SystemExit("a member has failed, or no leader was elected")
    return line


def measure(options: argparse.Namespace, system: str, clients: int) -> dict[str, float]:
    command = [options.program, system, str(options.threads), str(clients), str(options.seconds)]
    with ExitStack() as stack:
        data = stack.enter_context(tempfile.TemporaryDirectory(dir=options.data))
        ports = free_ports(3)
        members = [[str(member), f"{data}/{member}", ports] for member in (3, 2, 1)]
        processes = []
        for arguments in members if options.mode == "disk" else [[]]:
            process = stack.enter_context(subprocess.Popen(command + arguments, stdout=subprocess.PIPE, bufsize=0))
            stack.callback(process.kill)
            processes.append(process)
            # Member 1 founds openraft's cluster, so the others should listen by then.
            time.sleep(0.2)
        next_line(processes, 90)
        cpu_before, written_before = counters(processes)
        next_line(processes, options.seconds + 60)
        cpu, written = counters(processes)
        result = json.loads(next_line(processes, 60))
    writes = result["writes"]
    values = [
        writes / options.seconds,
        (cpu - cpu_before) * 1e6 / writes,
        result["syncs"] / writes,
        (written - written_before) / writes,
        result["p50_ms"],
        result["p99_ms"],
    ]
    return dict(zip(COLUMNS, values))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("mode", choices=["memory", "disk"])
    parser.add_argument("--program", default=Path(__file__).parent / "target/release/quorate-bench-openraft")
    parser.add_argument("--clients", type=int, nargs="+", help="default: 1 64 256, and 4096 in memory")
    parser.add_argument("--threads", type=int, default=1, help="tokio threads of each process")
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--data", default=".", help="a directory on the disk to be measured")
    options = parser.parse_args()

    print(f"load average before: {os.getloadavg()[0]:.1f}, on {os.cpu_count()} cores\n")
    print("| clients | system | " + " | ".join(COLUMNS) + " | range of writes/s |")
    print("|--:|---|" + "--:|" * (len(COLUMNS) + 1))
    for clients in options.clients or [1, 64, 256] + [4096] * (options.mode == "memory"):
        results: dict[str, list[dict[str, float]]] = {system: [] for system in SYSTEMS}
        for number in range(options.rounds):
            for system in reversed(SYSTEMS) if number % 2 else SYSTEMS:
                results[system].append(measure(options, system, clients))
        for system, runs in results.items():
            cells = [format(statistics.median(run[name] for run in runs), form) for name, form in COLUMNS.items()]
            rates = [run["writes/s"] for run in runs]
            cells.append(f"{min(rates):,.0f} to {max(rates):,.0f}")
            print(f"| {clients} | {system} | " + " | ".join(cells) + " |", flush=True)
    print(f"\nload average after: {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main()
