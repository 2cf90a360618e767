"""The CPU time of model checks and of proofs."""

import resource
from functools import partial

import servers

from .programs import find
from .results import Sample
from .rounds import Run


def children_cpu_seconds() -> float:
    """The CPU time of all child processes that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def timed(run: Run, *words: str) -> tuple[str, float]:
    """The output of a command of `quorate`, and its CPU seconds including those of its children."""
    before = children_cpu_seconds()
    return servers.run(run.quorate, *words), children_cpu_seconds() - before


def check(run: Run, *words: str) -> Sample:
    output, cpu = timed(run, "check", "--threads", "1", *words)
    states = int(find(r"checked, ([\d ]+) states", output).replace(" ", ""))
    return {"cpu": cpu, "states": states, "rate": states / cpu}


def prove(run: Run, protocol: str) -> Sample:
    return {"cpu": timed(run, "prove", protocol, "--solver", str(run.programs["z3"]))[1]}


def checkers(run: Run) -> None:
    raft = partial(check, run, "raft", "--scope", "ci", "--engine", "safety", "--configuration", "three candidates")
    trials = {"with symmetry": raft, "without symmetry": partial(raft, "--no-symmetry")}
    run.compare("symmetry", "Raft", trials, ["cpu"])
    commit = partial(check, run, "commit", "--configuration", "that takes part, and a crash", "--engine")
    trials = {"`actors`": partial(commit, "actors", "--network", "unordered"), "`safety`": partial(commit, "safety")}
    run.compare("actors", "commit", trials, ["cpu"])
    protocol = "paxos" if run.results.is_quick else "raft"
    run.compare("proofs", f"`quorate prove {protocol}`", {"Quorate": partial(prove, run, protocol)}, ["cpu"])
