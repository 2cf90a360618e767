"""Tests of figures.py that start no servers and measure no time: python3 -m unittest discover benches"""

import argparse
import contextlib
import io
import math
import os
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from unittest import mock

import figures
import servers
from servers import Failure
from suite import ROOT, growth, independent, machine, pages, rounds, tables, tlc
from suite.growth.probe import Collection, Probe, Request, Setup
from suite.results import Results, Sample, spread

CALM = {"foreign": 0.0, "stolen": 0.0}


def rates(*values: float) -> list[Sample]:
    return [{"rate": value, **CALM} for value in values]


class Regions(unittest.TestCase):
    def test_only_the_regions_are_replaced(self) -> None:
        text = "a\n<!-- figures: x -->\nold\n<!-- end -->\nb\n<!-- figures: y -->\n<!-- end -->\n"
        contents = {"x": "| \\1 |\n", "y": "new\n"}
        once = pages.replace(text, contents)
        self.assertEqual(once, "a\n<!-- figures: x -->\n\n| \\1 |\n\n<!-- end -->\nb\n<!-- figures: y -->\n\nnew\n\n<!-- end -->\n")
        self.assertEqual(pages.replace(once, contents), once)

    def test_a_missing_unknown_repeated_or_open_region_is_refused(self) -> None:
        x, y, end = "<!-- figures: x -->\n", "<!-- figures: y -->\n", "<!-- end -->\n"
        for text in (x + end, x + end + y + end + y + end, x + y + end, x + end + y, (x + end + y + end).replace("y", "z")):
            with self.subTest(text), self.assertRaises(Failure):
                pages.replace(text, {"x": "", "y": ""})

    def test_the_manual_has_exactly_the_regions_that_are_written(self) -> None:
        files = subprocess.check_output(["git", "ls-files", "*.md"], cwd=ROOT, text=True).splitlines()
        found = {file: pages.BEGIN.findall((ROOT / file).read_text()) for file in files}
        self.assertEqual({file: names for file, names in found.items() if names}, pages.REGIONS)
        pages.updated(ROOT, None)

    def test_each_table_is_in_one_region(self) -> None:
        written = [name for name in tables.TABLES if not name.startswith("baseline-")]
        self.assertCountEqual([name for names in pages.REGIONS.values() for name in names], [*written, "run", "headline"])

    def test_a_separate_run_writes_only_its_tables_and_their_conditions(self) -> None:
        text = "<!-- figures: puts -->\nold\n<!-- end -->\n<!-- figures: feed -->\nold\n<!-- end -->\n"
        sample: Sample = {"rate": 7, "p50": 1, "p99": 2, **CALM}
        results = Results(False, False, {"cores": "2", "`quorate`": "1.0"}, samples={"feed": {"3": {"Quorate": [sample]}}})
        with tempfile.TemporaryDirectory() as folder, mock.patch.object(pages, "REGIONS", {"page.md": ["puts", "feed"]}):
            (page := Path(folder) / "page.md").write_text(text)
            pages.write_some(Path(folder), results)
            kept, table, conditions, end = page.read_text().split("\n\n")
        self.assertEqual(f"{kept}\nold\n{end}", text)
        self.assertEqual(table.splitlines()[-1], "| 7.0 | unknown (1) | 1.0 | 2.0 |")
        self.assertEqual(conditions, "This table is from a separate run: cores 2; `quorate` 1.0.")

    def test_a_separate_run_must_leave_the_manual_consistent(self) -> None:
        def check(only: list[str], results: Results) -> None:
            figures.check_write(argparse.Namespace(only=only, print=False, file="file"), results)

        check(["independent"], Results(False, False, finished_parts=["independent"]))
        for only, results, problem in (
            ([], Results(False, False), "needs --only"),
            (["independent"], Results(True, False), "--quick"),
            (["independent"], Results(False, True), "--baseline"),
            (["growth"], Results(False, False, collection_size=200), "--collection or --size"),
            (["independent", "puts"], Results(False, False), "only a complete run writes puts"),
            (["independent"], Results(False, False, finished_parts=["tracing"]), "add `--only tracing`"),
        ):
            with self.subTest(problem), self.assertRaisesRegex(Failure, problem):
                check(only, results)


class Statistics(unittest.TestCase):
    def test_the_spread_of_five_rounds_is_that_of_the_middle_three(self) -> None:
        self.assertAlmostEqual(spread([110, 90, 100]), 0.2)
        self.assertAlmostEqual(spread([500, 102, 100, 1, 98]), 0.04)

    def test_the_spread_around_zero(self) -> None:
        self.assertEqual(spread([0, 0, 0]), 0)
        self.assertEqual(spread([0, 0, 1]), math.inf)

    def test_numbers_have_two_significant_digits(self) -> None:
        texts = [tables.number(value) for value in (0, 0.004321, 1, 9.996, 817.4, 25_862, 1_276_000)]
        self.assertEqual(texts, ["0", "0.0043", "1.0", "10", "820", "26 000", "1 300 000"])

    def test_each_row_has_the_range_of_its_rounds(self) -> None:
        text = tables.Table("", "system", tables.rate("puts", "peer")).render({"1": {"peer": rates(80, 100, 101), "own": rates(199, 200, 201)}})
        self.assertEqual(text.splitlines()[2:], ["| own | 200 | 1 % (3) | 2.0 |", "| peer | 100 | 21 % (3) | |"])

    def test_one_disturbed_round_marks_a_figure(self) -> None:
        samples = [*rates(100, 100), {"rate": 100, "foreign": 0, "stolen": 0.2}]
        self.assertEqual(tables.Median("rate", "").cell({"own": samples}, "own"), "100 ‡")

    def test_one_round_has_no_spread(self) -> None:
        self.assertEqual(tables.Spread("rate").cell({"own": rates(100)}, "own"), "unknown (1)")

    def test_a_loss_in_one_round_is_not_hidden(self) -> None:
        self.assertEqual(tables.Highest("rate", "").cell({"own": rates(0, 1234, 0)}, "own"), "1 234")

    def test_a_run_continues_only_with_the_same_programs(self) -> None:
        results = Results(False, False, digests={"quorate": "a"})
        results.record_conditions({}, {"quorate": "a", "etcd": "b"})
        with self.assertRaisesRegex(Failure, "changed: etcd$"):
            results.record_conditions({}, {"quorate": "a", "etcd": "c"})


class Rounds(unittest.TestCase):
    def compare(self, spare_seconds: float, **samples: Sequence[Sample]) -> tuple[str, dict[str, list[Sample]]]:
        """Returns the order of the trials, and the samples in the file. Each trial takes the next of the given samples."""
        order: list[str] = []

        def trial(system: str) -> Sample:
            order.append(system)
            return samples[system][order.count(system) - 1]

        with tempfile.TemporaryDirectory() as folder, mock.patch.object(rounds, "observe", lambda _, trial: trial()):
            run = rounds.Run({}, Results(False, False), Path(folder) / "results.json", spare_seconds)
            run.compare("table", "load", {system: partial(trial, system) for system in samples}, ["rate"])
            return "".join(order), Results.load(run.file).samples["table"]["load"]

    def test_stable_systems_alternate_for_three_rounds(self) -> None:
        self.assertEqual(self.compare(math.inf, a=rates(100, 105, 109), b=rates(1, 1, 1))[0], "abbaab")

    def test_one_unstable_system_gives_all_two_more_rounds(self) -> None:
        self.assertEqual(self.compare(math.inf, a=rates(100, 120, 100, 100, 100), b=rates(1, 1, 1, 1, 1))[0], "abbaabbaab")

    def test_nothing_is_repeated_without_spare_time(self) -> None:
        self.assertEqual(self.compare(0, a=[*rates(100, 120), {"rate": 1, "foreign": 0, "stolen": 0.5}])[0], "aaa")

    def test_a_disturbed_trial_is_replaced_once_the_machine_is_idle(self) -> None:
        with mock.patch.object(machine, "await_idle") as await_idle:
            _, samples = self.compare(math.inf, a=[{"rate": 1, "foreign": 0.5, "stolen": 0}, *rates(100, 101, 102)])
        await_idle.assert_called_once()
        self.assertEqual(samples, {"a": rates(100, 101, 102)})


class Growth(unittest.TestCase):
    def setUp(self) -> None:
        self.filled: list[str] = []
        self.missing = {"short": 1, "full": 0}
        collections = {name: Collection("service", name, 1000, partial(self.fill, name)) for name in self.missing}
        self.enterContext(mock.patch.object(growth, "COLLECTIONS", collections))
        self.enterContext(mock.patch.object(growth, "settle"))
        self.enterContext(mock.patch.object(sys, "path", sys.path.copy()))
        self.enterContext(mock.patch.object(machine, "is_disturbed", return_value=False))
        self.output = self.enterContext(contextlib.redirect_stdout(io.StringIO()))
        file = Path(self.enterContext(tempfile.TemporaryDirectory())) / "results.json"
        self.growth_run = rounds.Run({"grpc": Path()}, Results(False, False), file, 0)

    def fill(self, name: str, setup: Setup) -> Probe:
        """Servers whose requests take a microsecond for each item."""
        self.filled.append(name)
        costs: list[float] = []
        send = partial(costs.append, setup.size / 1e6)
        return Probe(lambda: sum(costs), lambda: setup.size - self.missing[name], {"all": Request(send), "each": Request(send, items=setup.size)})

    def rows(self) -> list[str]:
        return tables.render(Results.load(self.growth_run.file), "growth").splitlines()[2:]

    def test_a_collection_without_its_size_fails_alone(self) -> None:
        with self.assertRaisesRegex(Failure, "have failed: short$"):
            growth.factors(self.growth_run)
        self.assertIn("short has failed: the collection has 999 items instead of 1000", self.output.getvalue())
        failed, linear, constant = self.rows()
        self.assertEqual(failed, "| service | short | **failed** | | | | | |")
        self.assertEqual(linear, "| service | full | all | 1 000 | 10 | 1 000 | 0 % (3) | 100 |")
        self.assertEqual(constant, "| service | full | each | 1 000 | 1.0 | 1.0 | 0 % (3) | 1.0 |")

    def test_a_continued_run_measures_only_the_failed_collection(self) -> None:
        self.assertRaises(Failure, growth.factors, self.growth_run)
        self.filled.clear()
        self.missing["short"] = 0
        growth.factors(self.growth_run)
        self.assertEqual(self.filled, ["short", "short"])
        self.assertEqual([row.split(" | ")[1] for row in self.rows()], ["short", "short", "full", "full"])


class Checkers(unittest.TestCase):
    @staticmethod
    def search(program: str) -> Sample:
        return tlc.search(sys.executable, "-S", "-c", program)

    def test_the_counts_are_the_final_ones(self) -> None:
        output = "Progress(9) at 11:00:55: 214 states generated, 35 distinct\n2744 states generated, 296 distinct states found"
        sample = self.search(f"print({output!r})")
        self.assertEqual((sample["generated"], sample["states"]), (2744, 296))

    def test_a_failed_search_is_refused(self) -> None:
        for program in ("print('9 states generated, 5 distinct'); raise SystemExit(12)", "print('Error')"):
            with self.subTest(program), self.assertRaisesRegex(Failure, "has not completed its search"):
                self.search(program)

    def test_the_memory_of_this_script_is_not_counted(self) -> None:
        ballast = b"x" * (64 << 20)
        self.assertLess(self.search("print('quorate: 9 states generated, 5 distinct')")["memory"], len(ballast) >> 20)

    def test_searches_with_other_counts_are_refused(self) -> None:
        counts: Sample = {"states": 5, "generated": 9}
        for name in counts:
            trials = tlc.with_equal_counts({"a": counts.copy, "b": counts.copy, "c": (counts | {name: 6}).copy})
            self.assertEqual(trials["a"](), trials["b"]())
            with self.subTest(name), self.assertRaisesRegex(Failure, "c has .*6.*, and a has 5 distinct states of 9 generated"):
                trials["c"]()

    def test_the_headline_has_the_checker_and_the_lost_comparison(self) -> None:
        puts = {system: rates(100) for system in ("Raft", "Raft, a call for each put", "etcd")}
        checkers: dict[str, list[Sample]] = {name: [{"cpu": cpu, "states": 1234, **CALM}] for name, cpu in (("Quorate", 2), ("TLC", 50))}
        samples = {"puts": {"1": puts, "64": puts}, "collector": {"closed loop": {"Quorate": rates(1)}}, "tlc": {"two-phase commit": checkers}}
        samples["openraft-disk"] = {clients: {"Quorate": rates(60), "openraft": rates(peer)} for clients, peer in (("1", 50), ("4096", 80))}
        samples["symmetry"] = {"Raft": {"with symmetry": [{"rate": 40, "foreign": 0, "stolen": 0.2}], "without symmetry": rates(180)}}
        text = tables.headline(Results(False, False, {"`etcd`": "3", "`openraft`": "1", "`tlc`": "2"}, samples=samples))
        _, embedded, times, sentence, note = text.strip().split("\n\n")
        self.assertEqual(embedded.splitlines()[-1], "| from 4096 clients | 60 (0 %) | 80 (0 %) | 0.75 |")
        self.assertIn("180 states a second, or 40 ‡ with symmetry", sentence)
        self.assertEqual(note, tables.DISTURBED_NOTE)
        lines = times.splitlines()
        self.assertEqual(lines[0], "| CPU seconds (range of the rounds) | Quorate | TLC 2 | ratio |")
        self.assertRegex(lines[-1], r"^\| checking 1 234 states .* \| 2.0 \(0 %\) \| 50 \(0 %\) \| 0.040 \|$")


class Environment(unittest.TestCase):
    def test_programs_get_only_the_settings_of_opentelemetry_that_a_load_gives_them(self) -> None:
        words, env = ["sh", "-c", 'echo "$OTEL_USERS,$OTEL_GIVEN,$OTHER"'], {"OTEL_GIVEN": "b"}
        with mock.patch.dict("os.environ", OTEL_USERS="a", OTHER="c"), tempfile.TemporaryDirectory() as folder:
            self.assertEqual(servers.run(*words, env=env), ",b,c\n")
            server = servers.Process(words, Path(folder) / "log", env, is_piped=False)
            server.child.wait()
            self.assertEqual(server.log.read_text(), ",b,c\n")


class SlowSyncs(unittest.TestCase):
    def start(self, strace: str | None) -> servers.Process:
        """Starts a server that prints its id, under a script that stands in for strace and gets only the server's command."""
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "sh").symlink_to("/bin/sh")
        if strace:
            (folder / "strace").write_text(f'#!/bin/sh\nwhile [ "$1" != sh ]; do shift; done\n{strace}\n')
            (folder / "strace").chmod(0o755)
        server = [sys.executable, "-S", "-c", "import os, signal; print(os.getpid(), flush=True); signal.pause()"]
        with mock.patch.dict("os.environ", PATH=str(folder)):
            return servers.SlowSyncProcess(server, folder / "log", None, True, 5)

    def test_the_server_is_measured_and_killed_instead_of_strace(self) -> None:
        process = self.start('"$@"; exit $?')
        assert process.child.stdout
        pid = int(process.child.stdout.readline())
        process.kill()
        self.assertEqual(process.pid, pid)
        self.assertRaises(ProcessLookupError, os.kill, pid, 0)

    def test_a_missing_failing_or_warning_strace_is_reported(self) -> None:
        for strace, problem in (
            (None, "strace is not installed"),
            ("echo not permitted >&2; exit 1", "cannot slow the syncs:\nnot permitted"),
            ('echo strace: no seccomp >&2; "$@"; exit $?', "cannot slow the syncs:\nstrace: no seccomp"),
        ):
            with self.subTest(problem), self.assertRaisesRegex(Failure, problem):
                self.start(strace)

    def test_a_system_that_escapes_the_delay_is_not_measured(self) -> None:
        run, slowed, fast = mock.Mock(), mock.Mock(return_value={"p50": 5.3}), mock.Mock(return_value={"p50": 0.6})
        with self.assertRaisesRegex(Failure, "syncs of b: one caller waits only 0.60 ms"):
            independent.compare(run, "table", "load", {"a": slowed, "b": fast})
        fast.assert_called_once_with(1, None, 1)
        run.compare.assert_not_called()


class FileSystem(unittest.TestCase):
    def test_ext4_is_described_with_its_journal(self) -> None:
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            self.assertIn("does not say", machine.ext4_journal(folder, folder))
            for path in ("dev/block", "fs/ext4/vdb"):
                (folder / path).mkdir(parents=True)
            number = folder.stat().st_dev
            (folder / f"dev/block/{os.major(number)}:{os.minor(number)}").symlink_to("../../devices/vdb")
            for task, text in (("<none>", "without a journal"), ("412", "with a journal")):
                (folder / "fs/ext4/vdb/journal_task").write_text(f"{task}\n")
                self.assertEqual(machine.ext4_journal(folder, folder), text)
            for kind, pattern in (("ext4", "^ext4 with.* a journal"), ("xfs", "^xfs$")):
                with mock.patch.object(machine, "run", return_value=kind):
                    self.assertRegex(machine.file_system(folder), pattern)


class BusyMachine(unittest.TestCase):
    @staticmethod
    def stat(parent: int, own: int, of_children: int = 0, flags: int = 0) -> str:
        return f"1 (a (name) 2) S {parent} 0 0 0 0 {flags} 0 0 0 0 {own} {own} {of_children} {of_children} 20 0"

    def test_descendants_and_the_kernel_are_not_foreign(self) -> None:
        processes = {
            1: self.stat(0, own=1, of_children=10),
            2: self.stat(0, own=5000, flags=machine.PF_KTHREAD),
            7: self.stat(1, own=5000),
            8: self.stat(7, own=5000),
            9: self.stat(8, own=5000),
            10: self.stat(1, own=100),
        }
        self.assertEqual(machine.foreign_ticks(processes, own_pid=7), 222)

    def test_own_load_is_not_idle_but_no_disturbance(self) -> None:
        before = machine.Ticks.parse("cpu 0 0 0 0 0 0 0 0 0 0", {}, 7)
        shares = machine.Ticks.parse("cpu 500 100 200 80 10 0 100 10 0 0\ncpu0 1", {}, 7).shares_since(before)
        self.assertEqual(shares, {"busy": 0.9, "stolen": 0.01, "foreign": 0})
        self.assertFalse(machine.is_idle(shares))
        self.assertFalse(machine.is_disturbed(shares))

    def await_idle(self, *busy: int) -> None:
        """Each number is the busy ticks of one look at the machine, out of 1000."""
        ticks = [one for count in busy for one in (machine.Ticks(0, 0, 0, 0), machine.Ticks(1000, count, 0, 0))]
        with mock.patch.object(machine.Ticks, "read", side_effect=ticks), mock.patch("time.sleep"), contextlib.redirect_stdout(io.StringIO()):
            machine.await_idle()

    def test_a_machine_is_refused_only_if_it_stays_busy(self) -> None:
        self.await_idle(900, 60, 20)
        with self.assertRaisesRegex(machine.Busy, "6% of its CPU time"):
            self.await_idle(*[60] * machine.IDLE_ATTEMPTS)

    def test_tmpfs_is_refused(self) -> None:
        with mock.patch.object(machine, "run", return_value="ext4\ntmpfs\n"), self.assertRaisesRegex(Failure, "tmpfs"):
            machine.file_system(Path("data"))
