"""Measures systems in alternating rounds, and repeats the rounds that were disturbed or do not agree."""

import os
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from . import machine
from .results import Figure, Results, Sample

ROUNDS = 3
EXTRA_ROUNDS = 2
ATTEMPTS = 3

# Starts a system, measures it once, and stops it.
Trial = Callable[[], Sample]


@dataclass
class Run:
    programs: dict[str, Path]
    results: Results
    file: Path
    # Without this limit, a noisy machine would make a run several times as long.
    repeated_seconds_max: float
    repeated_seconds: float = 0

    @property
    def spare_seconds(self) -> float:
        return max(self.repeated_seconds_max - self.repeated_seconds, 0)

    @property
    def quorate(self) -> Path:
        return self.programs["quorate"]

    def size(self, full: int, quick: int = 1) -> int:
        """A duration or an amount of load."""
        return quick if self.results.is_quick else full

    def timing(self, seconds: int, warm_up_seconds: int = 1) -> list[object]:
        """The options of `quorate bench` for the length of a trial."""
        return ["--seconds", self.size(seconds), "--warmup-seconds", self.size(warm_up_seconds, 0)]

    def compare(self, table: str, load: str, trials: Mapping[str, Trial], decisive: Sequence[str] = ("rate", "cpu")) -> None:
        """Measures each system under one load. All get extra rounds if a `decisive` figure of one is not stable."""
        samples: dict[str, list[Sample]] = {system: [] for system in trials}
        self.results.samples.setdefault(table, {})[load] = samples

        def measure_round(number: int) -> float:
            """Returns the seconds that the round has taken, without repetitions."""
            begun, repeated_before = time.monotonic(), self.repeated_seconds
            # The order alternates, so that a slow drift of the machine favours no system.
            for system in list(trials)[:: -1 if number % 2 else 1]:
                samples[system].append(self.measure(f"{table}, {load}, {system}, round {number + 1}", trials[system]))
                self.results.save(self.file)
            return time.monotonic() - begun - (self.repeated_seconds - repeated_before)

        seconds = max(measure_round(number) for number in range(self.size(ROUNDS)))
        is_stable = all(Figure.of(one, name).is_stable for one in samples.values() for name in decisive)
        if not is_stable and self.spare_seconds > EXTRA_ROUNDS * seconds:
            for number in range(ROUNDS, ROUNDS + EXTRA_ROUNDS):
                seconds = measure_round(number)
                self.repeated_seconds += seconds

    def measure(self, label: str, trial: Trial) -> Sample:
        """Returns the first sample that was not disturbed, or else the last one, whose figures the tables will mark."""
        sample = observe(label, trial)
        for _ in range(self.size(ATTEMPTS) - 1):
            if not machine.is_disturbed(sample):
                break
            begun = time.monotonic()
            if sample["foreign"] > machine.FOREIGN_MAX:
                machine.await_idle()
            if self.spare_seconds == 0:
                break
            sample = observe(label, trial)
            self.repeated_seconds += time.monotonic() - begun
        return sample


def observe(label: str, trial: Trial) -> Sample:
    # Otherwise the first syncs of this trial would wait for the data of the previous one.
    os.sync()
    begun, before = time.monotonic(), machine.Ticks.read()
    sample = trial()
    shares = machine.Ticks.read().shares_since(before)
    figures = ", ".join(f"{name} {value:.0f}" if value >= 1000 else f"{name} {value:.4g}" for name, value in sample.items())
    note = f"; disturbed: {shares['foreign']:.0%} foreign, {shares['stolen']:.0%} stolen" if machine.is_disturbed(shares) else ""
    print(f"{label}: {figures} ({time.monotonic() - begun:.0f} s{note})", flush=True)
    return sample | {name: shares[name] for name in ("foreign", "stolen")}
