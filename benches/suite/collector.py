"""The loads on collectors: one node at full load, and a cluster beside one node and two tiers of OpenTelemetry collectors."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from servers import Collectors, Failure, Process, bench

from .results import Sample
from .rounds import Run
from .two_tiers import TwoTiers

FULL_LOAD_SECONDS = 8
# Longer than the quiet window, so that traces are sealed as fast as they arrive.
WARM_UP_SECONDS = 8

SPANS_PER_SECOND = 20_000
# A cycle has 1 000 traces of 14 spans on average, so the load lasts for about 10 s.
CYCLES = 14
KILL_AFTER_SECONDS = 5
DOWN_SECONDS = 3
# Longer than Quorate's quiet window, and than the samplers' wait for a decision and for the flush of their files.
DRAIN_SECONDS = 8
# Long enough for a retry of the load balancer and the samplers' wait.
LATE_SECONDS = 10


class Nodes(Collectors):
    """Collectors with the methods that `fixed_load` also needs of `TwoTiers`."""

    @property
    def entry(self) -> str:
        return self.grpc[0]

    def victim(self) -> Process:
        return next(self.processes[node] for node in self.nodes[1:] if not self.is_leader(node))

    def stored_spans(self) -> int:
        now = int(time.time())
        answer = self.get("/tempo/api/metrics/query", q="{} | count_over_time()", start=now - 3600, end=now + 3600)
        return round(sum(series["value"] for series in answer["series"]))


def full_load(run: Run, program: Path) -> Sample:
    with Nodes(program, 1) as node:
        timing = run.timing(FULL_LOAD_SECONDS, WARM_UP_SECONDS)
        report = bench(run.quorate, "otlp", "--endpoint", node.entry, "--pid", node.pids(), *timing)
        return {
            "rate": report["spans_per_second"],
            "cpu": report["server_cpu_seconds_per_million_spans"],
            "p99": report["p99_ms"],
            "memory": node.peak_mib(),
        }


def kill_and_restart(run: Run, victim: Process) -> None:
    time.sleep(run.size(KILL_AFTER_SECONDS, 2))
    victim.kill()
    time.sleep(run.size(DOWN_SECONDS))
    victim.start()


def fixed_load(run: Run, create: Callable[[], Nodes | TwoTiers], has_kill: bool = False) -> Sample:
    """Sends a fixed number of spans at a fixed rate, and counts those that the backend has afterwards."""
    with create() as setup, ThreadPoolExecutor(1) as pool:
        fault = pool.submit(kill_and_restart, run, setup.victim()) if has_kill else None
        cpu_before = setup.cpu_seconds()
        options = ["--traces", 1000, "--cycles", run.size(CYCLES), "--rate", run.size(SPANS_PER_SECOND, 3000)]
        report = bench(run.quorate, "otlp", "--endpoint", setup.entry, *options)
        if fault:
            fault.result()
        time.sleep(DRAIN_SECONDS)
        setup.await_ready()
        # Counting costs Quorate CPU time and memory, so both are read first.
        cpu, memory, stored = setup.cpu_seconds() - cpu_before, setup.peak_mib(), setup.stored_spans()
        while stored < report["spans"]:
            # A span is lost only if waiting does not help. The CPU time for late spans is counted too.
            cpu_before, stored_before = setup.cpu_seconds(), stored
            time.sleep(LATE_SECONDS)
            late_cpu, stored = setup.cpu_seconds() - cpu_before, setup.stored_spans()
            if stored <= stored_before:
                break
            cpu += late_cpu
    if stored > report["spans"]:
        raise Failure(f"{report['spans']} spans were acknowledged, but {stored} are stored")
    return {
        "cpu": cpu * 1e6 / report["spans"],
        "spans": report["spans"],
        "lost": report["spans"] - stored,
        "p50": report["p50_ms"],
        "longest": report["max_ms"],
        "memory": memory,
    }


def one_node(run: Run) -> None:
    run.compare("collector", "closed loop", {"Quorate": partial(full_load, run, run.quorate)})


def cluster(run: Run) -> None:
    setups: dict[str, Callable[[], Nodes | TwoTiers]] = {
        "one node": partial(Nodes, run.quorate, 1),
        "cluster": partial(Nodes, run.quorate, 3),
        "two tiers": partial(TwoTiers, run.programs["otelcol"]),
    }
    run.compare("cluster", "none", {name: partial(fixed_load, run, setup) for name, setup in setups.items()}, ["cpu"])
    del setups["one node"]
    # The purpose of these rounds is the count of lost spans, so they are not repeated for their CPU time.
    run.compare("cluster", "`kill -9`", {name: partial(fixed_load, run, setup, True) for name, setup in setups.items()}, [])


def builds(run: Run) -> dict[str, Path]:
    return {"this build": run.quorate, "baseline": run.programs["baseline"]}


def one_node_beside_baseline(run: Run) -> None:
    trials = {name: partial(full_load, run, program) for name, program in builds(run).items()}
    run.compare("baseline-collector", "closed loop", trials)


def cluster_beside_baseline(run: Run) -> None:
    for nodes in (1, 3):
        trials = {name: partial(fixed_load, run, partial(Nodes, program, nodes)) for name, program in builds(run).items()}
        run.compare("baseline-cluster", str(nodes), trials, ["cpu"])
