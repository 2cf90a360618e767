"""The loads on clusters of members: puts, the other services, and `quorate-etcd`, each beside etcd where it applies."""

import subprocess
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import servers
from servers import Etcd, Members, Store, bench

from .programs import find
from .results import Sample
from .rounds import Run

CLIENTS = (1, 16, 64, 256)
PUT_SECONDS = 3
ETCD_SECONDS = 5
SERVICE_SECONDS = 2
RESTART_KEYS = 1_000_000


def put(run: Run, store: Store, clients: int, *options: object) -> Sample:
    level = bench(run.quorate, "kv", *store.options(), "--clients", clients, *options)["levels"][0]
    cpu = level["members_cpu_seconds_per_10000_puts"] * 100
    return {"rate": level["puts_per_second"], "cpu": cpu, "p50": level["p50_ms"], "p99": level["p99_ms"]}


def put_into_new(run: Run, store: Callable[[], Store], clients: int, *options: str) -> Sample:
    with store() as started:
        return put(run, started, clients, *options, *run.timing(PUT_SECONDS))


def puts(run: Run) -> None:
    for clients in CLIENTS:
        trial, members = partial(put_into_new, run, clients=clients), partial(Members, run.quorate)
        trials = {
            "Raft": partial(trial, members),
            "Raft, a call for each put": partial(put_into_new, run, members, clients, "--unary"),
            # etcd is in the middle, so that it is measured close in time to all others.
            "etcd": partial(trial, partial(Etcd, run.programs["etcd"])),
            "Multi-Paxos": partial(trial, partial(members, "multi-paxos")),
            "ZAB": partial(trial, partial(members, "zab")),
        }
        run.compare("puts", str(clients), trials)


def puts_beside_baseline(run: Run) -> None:
    builds = {"this build": partial(Members, run.quorate), "baseline": partial(Members, run.programs["baseline"])}
    for clients in CLIENTS:
        for load, options in ((str(clients), []), (f"{clients}, a call for each put", ["--unary"])):
            trials = {name: partial(put_into_new, run, members, clients, *options) for name, members in builds.items()}
            run.compare("baseline-puts", load, trials)


def go_bench(run: Run, test: str, system: str) -> Sample:
    """Runs one load of tests/etcd/bench, which starts the members itself."""
    with tempfile.TemporaryDirectory() as tools:
        (Path(tools) / "etcd").symlink_to(run.programs["etcd"])
        env = {"QUORATE_ETCD": str(run.programs["quorate-etcd"]), "QUORATE_ETCD_TOOLS": tools}
        options = [f"-test.run={test}/^{system}$", f"-duration={run.size(ETCD_SECONDS)}s"]
        output = servers.run(run.programs["etcd-bench"], "-test.v", *options, env=env)
    patterns = {"p50": r"p50 (\S+) ms", "p99": r"p99 (\S+) ms", "memory": r"(\d+) MiB"}
    if test == "TestTransactions":
        patterns |= {"rate": r"(\d+) per second,", "cpu": r"(\d+) µs of CPU"}
    return {name: float(find(pattern, output)) for name, pattern in patterns.items()}


def quorate_etcd(run: Run) -> None:
    for table, load, test, decisive in (
        ("etcd-transactions", "64", "TestTransactions", ["rate", "cpu"]),
        ("etcd-watchers", "different prefixes, 500 puts/s", "TestWatchers/^1000_prefixes", ["p50"]),
        ("etcd-watchers", "one prefix, 10 puts/s", "TestWatchers/^1_prefixes", ["p50"]),
    ):
        trials = {system: partial(go_bench, run, test, system) for system in ("quorate-etcd", "etcd")}
        run.compare(table, load, trials, decisive)


def lock(run: Run, store: Callable[[], Store], locks: int) -> Sample:
    with store() as started:
        level = bench(run.quorate, "lock", *started.options(), "--locks", locks, *run.timing(SERVICE_SECONDS))["levels"][0]
    return {"rate": level["cycles_per_second"], "cpu": level["members_cpu_seconds_per_10000_cycles"] * 100}


def await_all_members(run: Run, members: Members) -> None:
    """For load generators that use every member at once, and fail on one that does not know of the founding yet."""
    words = [str(run.quorate), "cluster", "status", "--all", "--endpoints", members.endpoints]
    members.wait_until(lambda: subprocess.run(words, capture_output=True, check=False).returncode == 0, "not all members are healthy", 0.1)


def transact(run: Run) -> Sample:
    with Members(run.quorate, has_transactions=True) as members:
        await_all_members(run, members)
        options = ["--endpoints", members.endpoints, "--clients", 64, *run.timing(SERVICE_SECONDS)]
        row = servers.run(run.quorate, "bench", "txn", *options).splitlines()[-1]
    return dict(zip(("rate", "p50", "p99", "syncs"), map(float, row.split()[1:5]), strict=True))


def publish(run: Run) -> Sample:
    with Members(run.quorate) as members:
        await_all_members(run, members)
        report = bench(run.quorate, "broadcast", "--endpoints", members.endpoints, *run.timing(SERVICE_SECONDS))
    return {"rate": report["deliveries_per_second"], "p50": report["p50_ms"], "p99": report["p99_ms"]}


def put_at_level(run: Run, level: str) -> Sample:
    with Members(run.quorate) as members:
        if level == "eventual":
            servers.run(run.quorate, "kv", "space", "define", "bench/", "--kind", "ap", "--endpoints", members.endpoints)
        return put(run, members, 16, "--level", level, *run.timing(SERVICE_SECONDS))


def restart(run: Run, members: Members) -> Sample:
    for process in members.processes:
        process.kill()
    begun = time.monotonic()
    for process in members.processes:
        process.start()
    members.await_ready()
    servers.run(run.quorate, "kv", "get", "restart", "--endpoints", members.endpoints, "--timeout", servers.TIMEOUT_SECONDS)
    return {"seconds": time.monotonic() - begun, "memory": members.peak_mib()}


def services(run: Run) -> None:
    stores: dict[str, Callable[[], Store]] = {"Quorate": partial(Members, run.quorate), "etcd": partial(Etcd, run.programs["etcd"])}
    for locks in (1, 64):
        run.compare("locks", str(locks), {name: partial(lock, run, store, locks) for name, store in stores.items()})
    run.compare("transactions", "64", {"Quorate": partial(transact, run)}, ["rate"])
    run.compare("feed", "3", {"Quorate": partial(publish, run)}, ["rate"])
    run.compare("levels", "16", {level: partial(put_at_level, run, level) for level in ("eventual", "linearizable")})
    with Members(run.quorate) as members:
        keys = run.size(RESTART_KEYS, 2000)
        put(run, members, 256, "--keys", 10**9, "--operations", keys, "--warmup-seconds", 0, "--timeout-seconds", 60)
        servers.run(run.quorate, "kv", "put", "restart", "value", "--endpoints", members.endpoints)
        run.compare("restart", f"{keys:,}".replace(",", " "), {"Quorate": partial(restart, run, members)}, ["seconds"])
