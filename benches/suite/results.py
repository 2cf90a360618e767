"""The raw results of a run, their file, and their statistics."""

import json
import math
import statistics
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Self

from servers import Failure

from . import machine

SPREAD_MAX = 0.10

# The figures of one system in one round, with the machine's shares `foreign` and `stolen` during it.
Sample = dict[str, float]


@dataclass
class Results:
    is_quick: bool
    has_baseline: bool
    # The date, the machine and the versions, as the manual shows them.
    facts: dict[str, str] = field(default_factory=dict)
    # The SHA-256 of each program.
    digests: dict[str, str] = field(default_factory=dict)
    finished_parts: list[str] = field(default_factory=list)
    # The keys are the table, the load and the system.
    samples: dict[str, dict[str, dict[str, list[Sample]]]] = field(default_factory=dict)
    # The options `--collection` and `--size`. With either, the table of growth factors is not that of the manual.
    collections: list[str] = field(default_factory=list)
    collection_size: int | None = None

    @property
    def is_partial(self) -> bool:
        return bool(self.collections or self.collection_size)

    @classmethod
    def load(cls, path: Path) -> Self:
        try:
            return cls(**json.loads(path.read_text()))
        except OSError as error:
            raise Failure(f"cannot read results from {path}: {error.strerror}") from error
        except ValueError as error:
            raise Failure(f"{path} is not valid JSON: {error}") from error
        except TypeError as error:
            raise Failure(f"{path} is not a file of results from this command") from error

    def save(self, path: Path) -> None:
        temporary = path.with_suffix(".tmp")
        temporary.write_text(json.dumps(asdict(self), indent=1) + "\n")
        temporary.replace(path)

    def record_conditions(self, facts: dict[str, str], digests: dict[str, str]) -> None:
        """Fails if the earlier parts were measured on another machine, or with other programs."""
        for known, new in ((self.facts, facts), (self.digests, digests)):
            if changed := [name for name in new if known.get(name, new[name]) != new[name]]:
                raise Failure(f"the run cannot continue, because these have changed: {', '.join(changed)}")
            known.update(new)


@dataclass(frozen=True)
class Figure:
    value: float
    spread: float
    is_disturbed: bool

    @classmethod
    def of(cls, samples: Sequence[Sample], name: str) -> Self:
        values = [sample[name] for sample in samples]
        return cls(statistics.median(values), spread(values), any(map(machine.is_disturbed, samples)))

    @property
    def is_stable(self) -> bool:
        return self.spread <= SPREAD_MAX


def spread(values: Sequence[float]) -> float:
    """The range of the values relative to their median. Of five or more, the highest and the lowest are left out."""
    kept = sorted(values)[1:-1] if len(values) >= 5 else sorted(values)
    width, median = kept[-1] - kept[0], statistics.median(kept)
    if width == 0:
        return 0
    return width / abs(median) if median else math.inf
