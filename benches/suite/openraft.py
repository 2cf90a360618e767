"""Writes through an embedded replica of Quorate and of openraft. The program is in benches/openraft."""

import json
import select
import tempfile
import time
from functools import partial
from pathlib import Path

from servers import TIMEOUT_SECONDS, Failure, Servers, free_address

from .results import Sample
from .rounds import Run

CLIENTS = (1, 64, 256, 4096)
SECONDS = 8

# A tmpfs, where a sync costs nothing.
MEMORY_FOLDER = "/dev/shm"


class Replicas(Servers):
    """Three members, each in a process. The load begins as soon as they have a leader."""

    def __init__(self, command: list[object], env: dict[str, str], data: Path) -> None:
        self.command, self.env, self.data = command, env, data

    def start(self) -> None:
        ports = ",".join(free_address().split(":")[1] for _ in range(3))
        for member in (3, 2, 1):
            if member == 1:
                # Member 1 founds openraft's cluster, so the others should listen by then.
                time.sleep(0.2)
            self.spawn(*self.command, member, self.data / str(member), ports, env=self.env, is_piped=True)

    def is_ready(self) -> bool:
        return True

    def next_line(self) -> bytes:
        """Only the leader prints: a line at each end of the measured interval, and then its results."""
        outputs = [process.child.stdout for process in self.processes if process.child.stdout]
        ready, _, _ = select.select(outputs, [], [], TIMEOUT_SECONDS)
        if not (line := ready[0].readline() if ready else b""):
            self.wait_until(lambda: not ready, "a member has closed its output, but still runs")
            raise Failure("no leader was elected")
        return line

    def written_bytes(self) -> int:
        return sum(process.counter("io", "write_bytes") for process in self.processes)


def write(
    run: Run, system: str, clients: int, has_disk: bool, seconds: int = SECONDS, max_pause_ms: int | None = None, sync_delay_ms: int = 0
) -> Sample:
    seconds, threads = run.size(seconds), 1
    env = {"COMMAND_BYTES": "256" if has_disk else "0"} | ({"MAX_PAUSE_MS": str(max_pause_ms)} if max_pause_ms else {})
    command = [run.programs["openraft"], system, threads, clients, seconds]
    with (
        tempfile.TemporaryDirectory(prefix="quorate-bench-", dir=None if has_disk else MEMORY_FOLDER) as data,
        Replicas(command, env, Path(data)).with_slow_syncs(sync_delay_ms) as replicas,
    ):
        replicas.next_line()
        cpu_before, written_before = replicas.cpu_seconds(), replicas.written_bytes()
        replicas.next_line()
        cpu, written = replicas.cpu_seconds() - cpu_before, replicas.written_bytes() - written_before
        report = json.loads(replicas.next_line())
    if report.get("max_pause_ms", 0) != (max_pause_ms or 0):
        raise Failure(f"{command[0]} has not used the requested pauses; it may be an older build, or MAX_PAUSE_MS is set")
    writes = report["writes"]
    return {
        "rate": writes / seconds,
        "cpu": cpu * 1e6 / writes,
        "syncs": report["syncs"] / writes,
        "bytes": written / writes,
        "p50": report["p50_ms"],
        "p99": report["p99_ms"],
    }


def writes(run: Run) -> None:
    for table, has_disk in (("openraft-disk", True), ("openraft-memory", False)):
        for clients in CLIENTS:
            trials = {name: partial(write, run, name.lower(), clients, has_disk) for name in ("Quorate", "openraft")}
            run.compare(table, str(clients), trials)
