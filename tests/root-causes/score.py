#!/usr/bin/env python3
"""Scores the root cause analysis on labelled recordings, and fails if a score is worse than the recorded one.

The recordings are not part of this repository; README.md beside this script describes them. --data or
QUORATE_ROOT_CAUSE_RECORDINGS names their folder. Without either, the script reports a skip and succeeds.
"""

import argparse
import csv
import gzip
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
DATA_VARIABLE = "QUORATE_ROOT_CAUSE_RECORDINGS"
# Every third fault of labels.tsv was not looked at while the rules were designed.
HELD_OUT_EVERY = 3


@dataclass(frozen=True)
class Fault:
    window: Path
    normal: Path
    kind: str
    service: str
    is_held_out: bool


def table(path: Path) -> list[dict[str, str]]:
    with path.open(newline="") as lines:
        return list(csv.DictReader(lines, delimiter="\t"))


def ask(quorate: Path, *arguments: str | Path) -> list[Any]:
    """The JSON objects that `quorate trace` prints."""
    command = [quorate, "trace", *arguments, "--format", "json"]
    output = subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout
    return [json.loads(line) for line in output.splitlines()]


def as_protobuf(quorate: Path, file: Path, folder: Path) -> Path:
    """Converts a recording once, because an unoptimised build reads JSON slowly."""
    converted = folder / f"{file.parent.name}-{file.name}.pb"
    if not converted.exists():
        export: list[str | Path] = [quorate, "trace", "export", "--file", file, "--format", "otlp"]
        subprocess.run([*export, "--output", converted], check=True)
    return converted


def score_demo(quorate: Path, data: Path) -> int:
    reports = ask(quorate, "root-cause", "--file", data / "recording.json.gz")
    first = {report["traceId"]: cause["spanId"] for report in reports for cause in report["rootCauses"][:1]}
    return sum(first.get(row["trace"]) in (row["span"], row["also"]) for row in table(data / "model-labels.tsv"))


def ranks(quorate: Path, fault: Fault, folder: Path) -> Iterator[tuple[str, dict[str, float]]]:
    """The score of each service, by the incident command and by the first causes of single traces."""
    window, normal = (as_protobuf(quorate, file, folder) for file in (fault.window, fault.normal))
    (incident,) = ask(quorate, "incident", "--file", window, "--normal", normal)
    yield "incident", {suspect["service"]: suspect["score"] for suspect in incident["suspects"]}
    ids = set(re.findall(r'"traceId": ?"(\w+)"', gzip.decompress(fault.window.read_bytes()).decode()))
    reports = ask(quorate, "root-cause", "--file", normal, "--file", window, *ids)
    votes = Counter(cause["service"] for report in reports for cause in report["rootCauses"][:1])
    yield "single traces", dict(votes)


def score_faults(quorate: Path, data: Path, folder: Path, verbose: bool) -> Counter[str]:
    results: Counter[str] = Counter()
    rows = table(data / "labels.tsv")
    for number, row in enumerate(rows, 1):
        is_held_out = number % HELD_OUT_EVERY == 0
        fault = Fault(data / row["window"], data / row["normal"], row["fault"], row["service"], is_held_out)
        for method, scores in ranks(quorate, fault, folder):
            # A tie counts as its worst rank.
            own = scores.get(fault.service)
            rank = None if own is None else sum(score >= own for score in scores.values())
            results[f"{method}: first"] += rank == 1
            results[f"{method}: first, held out"] += rank == 1 and fault.is_held_out
            results[f"{method}: among three"] += rank is not None and rank <= 3
            if verbose:
                best = sorted(scores.items(), key=lambda item: -item[1])[:3]
                print(f"{number} {fault.kind} {fault.service}, {method}: rank {rank}; {best}")
    for normal in sorted({row["normal"] for row in rows}):
        reports = ask(quorate, "root-cause", "--file", as_protobuf(quorate, data / normal, folder))
        results["normal traces"] += len(reports)
        results["normal traces with a fault"] += sum(bool(report["faults"]) for report in reports)
        results["normal traces with a cause"] += sum(bool(report["rootCauses"]) for report in reports)
    return results


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path, help="the program")
    parser.add_argument("--data", type=Path, default=os.environ.get(DATA_VARIABLE) or None, help="the recordings")
    parser.add_argument("--verbose", action="store_true", help="print the result for each fault")
    arguments = parser.parse_args()
    quorate, data = arguments.quorate.resolve(), arguments.data
    if data is None:
        skip = HERE.parent / "skip/skip"
        return subprocess.call([skip, "--data", "the root causes of labelled recordings", DATA_VARIABLE])
    if not (data / "labels.tsv").exists():
        parser.error(f"{data} has no labels.tsv")
    with tempfile.TemporaryDirectory() as folder:
        results = score_faults(quorate, data, Path(folder), arguments.verbose)
    results["demo: first cause"] = score_demo(quorate, data / "demo")
    recorded = json.loads((HERE / "recorded.json").read_text())
    worse = [name for name, least in recorded["at least"].items() if results[name] < least]
    worse += [name for name, most in recorded["at most"].items() if results[name] > most]
    for name, result in results.items():
        print(f"{result:5} {name}{' - WORSE than in recorded.json' if name in worse else ''}")
    return int(bool(worse))


if __name__ == "__main__":
    sys.exit(main())
