#!/usr/bin/env python3
"""Measures the figures of the manual beside the peers, and writes them into its pages.

The command first builds the programs that are not given as options. Measuring then takes 40 minutes or more, on an idle
machine with Linux. Only a complete run writes the manual, unless --write is given. docs/benchmarks.md explains the method.
"""

import argparse
import os
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from servers import Failure, interrupt_on_signals
from suite import (
    ROOT,
    WORK,
    checkers,
    collector,
    growth,
    independent,
    machine,
    openraft,
    pages,
    programs,
    searches,
    stores,
    tables,
    tlc,
    tracing,
)
from suite.results import Results
from suite.rounds import Run


@dataclass(frozen=True)
class Part:
    measure: Callable[[Run], None]
    programs: list[str]
    # The README repeats figures of this part.
    is_in_headline: bool = False
    # After a failure, the part keeps its samples, and `--from` measures only the missing ones.
    is_resumable: bool = False


# The important parts come first, because the time for repetitions may run out.
PARTS = {
    "puts": Part(stores.puts, ["quorate", "etcd"], is_in_headline=True),
    "etcd": Part(stores.quorate_etcd, ["quorate-etcd", "etcd", "etcd-bench"]),
    "openraft": Part(openraft.writes, ["openraft"], is_in_headline=True),
    "independent": Part(independent.beside_peers, ["quorate", "etcd", "openraft", "strace"]),
    "collector": Part(collector.one_node, ["quorate"], is_in_headline=True),
    "tlc": Part(tlc.two_phase, ["two-phase", "tlc", "java"], is_in_headline=True),
    "cluster": Part(collector.cluster, ["quorate", "otelcol"]),
    "searches": Part(searches.searches, ["quorate", "duckdb"]),
    "services": Part(stores.services, ["quorate", "etcd"]),
    "tracing": Part(tracing.puts, ["quorate"]),
    "checkers": Part(checkers.checkers, ["quorate", "z3"], is_in_headline=True),
    "growth": Part(growth.factors, ["quorate", "quorate-etcd", "grpc"], is_resumable=True),
}
BASELINE_PARTS = {
    "puts": Part(stores.puts_beside_baseline, ["quorate", "baseline"]),
    "independent": Part(independent.beside_baseline, ["quorate", "baseline", "strace"]),
    "collector": Part(collector.one_node_beside_baseline, ["quorate", "baseline"]),
    "cluster": Part(collector.cluster_beside_baseline, ["quorate", "baseline"]),
}


def executable(word: str) -> Path:
    if not os.path.isfile(word) or not os.access(word, os.X_OK):
        raise argparse.ArgumentTypeError(f"{word} is not an executable file")
    return Path(word).absolute()


def minutes(word: str) -> float:
    if not (value := float(word)) >= 0:
        raise argparse.ArgumentTypeError(f"{word} is not 0 or more")
    return value


def size(word: str) -> int:
    if (value := int(word)) < growth.QUICK_SIZE:
        raise argparse.ArgumentTypeError(f"{word} is below {growth.QUICK_SIZE}")
    return value


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    add = parser.add_argument
    add("--only", action="append", choices=PARTS, metavar="PART", help=f"one of {', '.join(PARTS)}; may be repeated")
    add("--print", action="store_true", help="print the tables without writing the manual, also after a complete run")
    add("--write", action="store_true", help="write the tables of the parts of --only into the manual, each with its conditions")
    add("--from", dest="file", type=Path, help="take the results from this file, and measure only the parts that it lacks")
    add("--baseline", type=executable, metavar="PROGRAM", help="compare with this build of quorate instead of the peers")
    add("--quick", action="store_true", help="try the command: one short round of small loads, also on a busy machine")
    add("--data", type=Path, default=WORK, metavar="DIR", help="a folder on the disk to be measured (default: target/figures)")
    add("--repeat-minutes", type=minutes, default=6, metavar="N", help="the time for repeating unstable or disturbed rounds (default: 6)")
    add = parser.add_argument_group("the part `growth` alone, without writing the manual").add_argument
    add("--collection", action="append", choices=growth.COLLECTIONS, metavar="NAME", help=f"one of {', '.join(growth.COLLECTIONS)}; may be repeated")
    add("--size", type=size, metavar="N", help="fill each collection to this size, and to a hundredth of it")
    ready = parser.add_argument_group("ready programs, which should be optimised builds")
    for name in programs.OPTIONS:
        ready.add_argument(f"--{name}", dest=name, type=executable, metavar="PROGRAM")
    options = parser.parse_args()
    if options.collection or options.size:
        if options.file or set(options.only or []) - {"growth"}:
            parser.error("--collection and --size cannot be used with --from or with another part")
        options.only = ["growth"]
    return options


def check_write(options: argparse.Namespace, results: Results) -> None:
    """Fails unless `--write` would leave the manual consistent."""
    if not options.only or options.print or results.is_quick or results.has_baseline:
        raise Failure("--write needs --only, and cannot be used with --print, or for a run with --quick or --baseline")
    if results.is_partial:
        raise Failure("--write cannot be used for a run with --collection or --size")
    if repeated := [name for name in [*options.only, *results.finished_parts] if PARTS[name].is_in_headline]:
        raise Failure(f"only a complete run writes {repeated[0]}, because the README repeats its figures")
    if others := [name for name in results.finished_parts if name not in options.only]:
        raise Failure(f"--write writes all tables of {options.file}, so add `--only {others[0]}`")


def prepare(options: argparse.Namespace, parts: dict[str, Part], results: Results) -> dict[str, Path]:
    """Builds the programs, and finds the problems that would otherwise end a run late."""
    WORK.mkdir(parents=True, exist_ok=True)
    facts = machine.describe(options.data)
    names = dict.fromkeys(name for part in parts.values() for name in part.programs)
    if "baseline" in names and not options.baseline:
        raise Failure("this comparison needs --baseline to continue")
    paths = {name: vars(options).get(name) or programs.build(name) for name in names}
    results.record_conditions(facts | programs.versions(paths), programs.digests(paths))
    if "searches" in parts:
        searches.check_export(paths["quorate"])
    return paths


def measure(options: argparse.Namespace, parts: dict[str, Part], results: Results, file: Path) -> None:
    """A part that fails does not stop the others."""
    paths = prepare(options, parts, results)
    run = Run(paths, results, file, repeated_seconds_max=options.repeat_minutes * 60)
    # The servers and the Go benchmark keep their data below TMPDIR.
    with tempfile.TemporaryDirectory(prefix="data-", dir=options.data.absolute()) as data:
        tempfile.tempdir = os.environ["TMPDIR"] = data
        if not results.is_quick:
            os.sync()
            machine.await_idle()
        results.save(file)
        print(f"The raw results are kept in {file}. `--from` with that file continues this run.", flush=True)
        for name, part in parts.items():
            begun, earlier_tables = time.monotonic(), set(results.samples)
            try:
                part.measure(run)
                # A build in the meantime would have replaced a program.
                results.record_conditions({}, programs.digests({one: paths[one] for one in part.programs}))
                results.finished_parts.append(name)
            except machine.Busy:
                raise
            except Exception as error:  # noqa: BLE001
                print(f"{name} has failed: {error if isinstance(error, Failure) else traceback.format_exc()}", file=sys.stderr)
            finally:
                if name not in results.finished_parts and not part.is_resumable:
                    results.samples = {table: results.samples[table] for table in results.samples if table in earlier_tables}
                results.save(file)
            print(f"== {name}: {time.monotonic() - begun:.0f} s; {run.spare_seconds:.0f} s are left for repetitions", flush=True)


def main() -> None:
    options = parse_options()
    file = options.file or WORK / time.strftime("%Y-%m-%dT%H-%M-%S.json", time.gmtime())
    new = Results(options.quick, bool(options.baseline), {"date": time.strftime("%Y-%m-%d", time.gmtime())})
    new.collections, new.collection_size = options.collection or [], options.size
    results = Results.load(file) if options.file else new
    if new.is_quick > results.is_quick or new.has_baseline > results.has_baseline:
        raise Failure("--quick and --baseline cannot continue a run that began without them")
    known = BASELINE_PARTS if results.has_baseline else PARTS
    if unknown := set(options.only or []) - set(known):
        raise Failure(f"--baseline has the parts {', '.join(known)}, but not {', '.join(unknown)}")
    writes_manual = not (options.only or options.print or results.is_quick or results.has_baseline or results.is_partial)
    if options.write:
        check_write(options, results)
    if writes_manual or options.write:
        pages.updated(ROOT, None)

    def missing() -> dict[str, Part]:
        return {name: known[name] for name in options.only or known if name not in results.finished_parts}

    if finished := [name for name in options.only or known if name in results.finished_parts]:
        print(f"{file} has these parts, so they are not measured again: {', '.join(finished)}", flush=True)
    if missing():
        measure(options, missing(), results, file)
    for name in ["run", *results.samples]:
        print(f"\n## {name}\n\n{tables.render(results, name)}", end="")
    if missing():
        raise Failure(f"these parts have failed: {', '.join(missing())}. To measure them again, add `--from {file}`")
    if writes_manual:
        pages.write(ROOT, results)
    elif options.write:
        pages.write_some(ROOT, results)
    print("\nThe manual is updated." if writes_manual or options.write else "\nThe manual is unchanged.")


if __name__ == "__main__":
    interrupt_on_signals()
    try:
        main()
    except machine.Busy as problem:
        sys.exit(f"figures.py: {problem}. Measure when it is idle. To only try the command, use --quick.")
    except (Failure, OSError) as problem:
        sys.exit(f"figures.py: {problem}")
    except KeyboardInterrupt:
        sys.exit(130)
