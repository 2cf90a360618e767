"""Independent callers on a disk with slow syncs: puts beside etcd or another build, and an embedded replica beside openraft."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Protocol

from servers import Etcd, Failure, Members, Store

from . import openraft, stores
from .results import Sample
from .rounds import Run

SYNC_DELAY_MS = 5
CALLERS = 64
# Each sync then meets about ten new requests, and no system runs out of CPU time on two cores.
MAX_PAUSE_MS = 50
SECONDS = 3


class System(Protocol):
    """Starts a system with slow syncs, and measures it once. Without a pause, the callers write in step."""

    def __call__(self, callers: int, max_pause_ms: int | None, seconds: int) -> Sample: ...


def over_network(run: Run, store: Callable[[], Store]) -> System:
    def measure(callers: int, max_pause_ms: int | None, seconds: int) -> Sample:
        pauses = ["--max-pause-ms", max_pause_ms] if max_pause_ms else []
        with store().with_slow_syncs(SYNC_DELAY_MS) as started:
            return stores.put(run, started, callers, *pauses, *run.timing(seconds))

    return measure


def embedded(run: Run, system: str) -> System:
    def measure(callers: int, max_pause_ms: int | None, seconds: int) -> Sample:
        return openraft.write(run, system, callers, has_disk=True, seconds=seconds, max_pause_ms=max_pause_ms, sync_delay_ms=SYNC_DELAY_MS)

    return measure


def check_delay(systems: Mapping[str, System]) -> None:
    """A single caller waits for one sync at least. A system that syncs in another way, as with O_DSYNC, would escape the delay."""
    for name, system in systems.items():
        if (median_ms := system(1, None, 1)["p50"]) < SYNC_DELAY_MS:
            raise Failure(f"the delay of {SYNC_DELAY_MS} ms has not reached the syncs of {name}: one caller waits only {median_ms:.2f} ms")


def compare(run: Run, table: str, load: str, systems: Mapping[str, System]) -> None:
    check_delay(systems)
    run.compare(table, load, {name: partial(system, CALLERS, MAX_PAUSE_MS, SECONDS) for name, system in systems.items()}, ["p50"])


def beside_peers(run: Run) -> None:
    members = partial(Members, run.quorate)
    clusters: dict[str, Callable[[], Store]] = {
        "Raft": members,
        "etcd": partial(Etcd, run.programs["etcd"]),
        "Multi-Paxos": partial(members, "multi-paxos"),
        "ZAB": partial(members, "zab"),
    }
    compare(run, "independent-puts", str(CALLERS), {name: over_network(run, store) for name, store in clusters.items()})
    compare(run, "independent-openraft", str(CALLERS), {name: embedded(run, name.lower()) for name in ("Quorate", "openraft")})


def beside_baseline(run: Run) -> None:
    def builds(consensus: str) -> dict[str, System]:
        programs = {"this build": run.quorate, "baseline": run.programs["baseline"]}
        return {name: over_network(run, partial(Members, program, consensus)) for name, program in programs.items()}

    for protocol in ("Raft", "Multi-Paxos", "ZAB"):
        compare(run, "baseline-independent", protocol, builds(protocol.lower()))
    for clients in stores.CLIENTS:
        trials = {name: partial(build, clients, None, SECONDS) for name, build in builds("raft").items()}
        run.compare("baseline-slow-syncs", str(clients), trials, ["rate"])
