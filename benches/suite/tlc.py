"""The same safety search in Quorate's checker, in stateright and in TLC."""

import re
import shutil
import tempfile
import time
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from servers import Failure, Process

from . import ROOT
from .checkers import children_cpu_seconds
from .results import Sample
from .rounds import Run, Trial

# Eight resource managers have 1 745 408 states.
MANAGERS = 8
THREADS = 1
# A larger heap saves TLC no CPU time in this search, and its garbage would count as TLC's memory.
HEAP = "256m"
POLL_SECONDS = 0.01
TIMEOUT_SECONDS = 1800
# The lines of TLC's progress do not match, because they begin with other text.
COUNTS = re.compile(r"^(?:\w+: )?(\d+) states generated, (\d+) distinct", re.MULTILINE)


def await_peak_mib(process: Process) -> float:
    """Waits for the end of a process. Its `ru_maxrss` would not do, because that begins at the memory of this script."""
    deadline, peak = time.monotonic() + TIMEOUT_SECONDS, 0
    while process.child.poll() is None:
        if time.monotonic() > deadline:
            raise Failure(f"`{' '.join(process.words)}` has not ended after {TIMEOUT_SECONDS} s")
        try:
            peak = max(peak, process.counter("status", "VmHWM"))
        except IndexError:
            pass  # The process is ending, and has released its memory.
        time.sleep(POLL_SECONDS)
    return peak / 1024


def search(*words: object) -> Sample:
    """Measures a checker from the start of its process to the end."""
    with tempfile.NamedTemporaryFile() as log:
        before = children_cpu_seconds()
        process = Process(words, Path(log.name), None, is_piped=False)
        try:
            memory = await_peak_mib(process)
        finally:
            process.kill()
        cpu, output = children_cpu_seconds() - before, process.log.read_text()
    if process.child.returncode != 0 or not (counts := COUNTS.search(output)):
        raise Failure(f"`{' '.join(process.words)}` has not completed its search:\n{output[-2000:]}")
    return {"cpu": cpu, "memory": memory, "generated": int(counts[1]), "states": int(counts[2])}


def search_with_tlc(run: Run, managers: int) -> Sample:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        specification = shutil.copy(ROOT / "specs/fair/TwoPhase.tla", folder)
        (folder / "TwoPhase.cfg").write_text(f"SPECIFICATION Spec\nCONSTANT N = {managers}\nINVARIANT Consistent\n")
        java = [run.programs["java"], "-XX:+UseParallelGC", f"-Xmx{HEAP}", f"-Djava.io.tmpdir={folder}", "-cp", run.programs["tlc"]]
        # `-deadlock` turns off a check that the other two do not make.
        return search(*java, "tlc2.TLC", "-workers", THREADS, "-deadlock", "-metadir", folder / "states", specification)


def with_equal_counts(trials: Mapping[str, Trial]) -> dict[str, Trial]:
    """The same trials, each of which fails if its numbers of states differ from those of an earlier one."""
    known: dict[str, str] = {}

    def checked(checker: str) -> Sample:
        sample = trials[checker]()
        counts = f"{sample['states']:.0f} distinct states of {sample['generated']:.0f} generated"
        for other, expected in known.items():
            if counts != expected:
                raise Failure(f"the searches differ: {checker} has {counts}, and {other} has {expected}")
        known[checker] = counts
        return sample

    return {checker: partial(checked, checker) for checker in trials}


def two_phase(run: Run) -> None:
    managers = run.size(MANAGERS, 5)
    example = partial(search, run.programs["two-phase"], managers, THREADS)
    trials = {
        "Quorate": partial(example, "quorate"),
        "stateright": partial(example, "stateright"),
        "TLC": partial(search_with_tlc, run, managers),
    }
    run.compare("tlc", "two-phase commit", with_equal_counts(trials), ["cpu"])
