"""Formats results as the tables of the manual."""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from .independent import CALLERS, MAX_PAUSE_MS, SYNC_DELAY_MS
from .results import Figure, Results, Sample

DISTURBED = "‡"
DISTURBED_NOTE = f"{DISTURBED} Other programs or the hypervisor have disturbed a round."
# Joins the service, the collection and the request in the name of a load.
SEPARATOR = ": "

# The samples of each system under one load.
Systems = Mapping[str, Sequence[Sample]]


def number(value: float) -> str:
    """Two significant digits, with a space between thousands."""
    if value == 0:
        return "0"
    rounded = float(f"{value:.2g}")
    return f"{rounded:,.{max(0, 1 - math.floor(math.log10(abs(rounded))))}f}".replace(",", " ")


def marked(text: str, *figures: Figure) -> str:
    return f"{text} {DISTURBED}" if any(one.is_disturbed for one in figures) else text


@dataclass(frozen=True)
class Median:
    name: str
    title: str

    def cell(self, systems: Systems, system: str) -> str:
        figure = Figure.of(systems[system], self.name)
        return marked(number(figure.value), figure)


class Highest(Median):
    """An exact count, or a figure whose median would hide a bad round."""

    def cell(self, systems: Systems, system: str) -> str:
        return f"{max(sample[self.name] for sample in systems[system]):,.0f}".replace(",", " ")


@dataclass(frozen=True)
class Spread(Median):
    title: str = "range (rounds)"

    def cell(self, systems: Systems, system: str) -> str:
        samples = systems[system]
        if len(samples) == 1:
            return "unknown (1)"
        return f"{Figure.of(samples, self.name).spread * 100:.0f} % ({len(samples)})"


@dataclass(frozen=True)
class Ratio(Median):
    peer: str

    def cell(self, systems: Systems, system: str) -> str:
        if system == self.peer or self.peer not in systems:
            return ""
        own, peers = (Figure.of(systems[one], self.name) for one in (system, self.peer))
        ratio = own.value / peers.value
        # Two builds, or two settings of one, often differ by a few percent.
        return marked(f"{ratio:.2f}" if self.peer in ("baseline", "no export") else number(ratio), own, peers)


def ratio(name: str, peer: str) -> Ratio:
    return Ratio(name, f"ratio to {peer}", peer)


def markdown(titles: Sequence[str], text_columns: int, rows: Iterable[Sequence[str]]) -> str:
    """A table, followed by the explanation of the mark if it has one."""

    def line(cells: Sequence[str]) -> str:
        return "|" + "".join(f" {cell} |" if cell else " |" for cell in cells) + "\n"

    rule = "|" + "---|" * text_columns + "--:|" * (len(titles) - text_columns) + "\n"
    table = line(titles) + rule + "".join(map(line, rows))
    return f"{table}\n{DISTURBED_NOTE}\n" if DISTURBED in table else table


@dataclass(frozen=True)
class Table:
    """A row for each load and system. An empty title leaves that column out."""

    load_title: str
    system_title: str
    columns: Sequence[Median]
    # A paragraph before the table.
    caption: str = ""

    def render(self, loads: Mapping[str, Systems]) -> str:
        def labels(load: str, system: str) -> list[str]:
            return [label for label, title in ((load, self.load_title), (system, self.system_title)) if title]

        peers = [column.peer for column in self.columns if isinstance(column, Ratio)]
        rows = [
            labels(load, system) + [column.cell(systems, system) for column in self.columns]
            for load, systems in loads.items()
            for system in sorted(systems, key=lambda system: system in peers[-1:])
        ]
        titles = labels(self.load_title, self.system_title)
        table = markdown(titles + [column.title for column in self.columns], len(titles), rows)
        return f"{self.caption}\n\n{table}" if self.caption else table


def growth_label(service: str, collection: str, request: str) -> str:
    return SEPARATOR.join((service, collection, request))


def growth_cells(label: str, sizes: Systems) -> list[str]:
    """A row without samples stands for a collection that has failed."""
    service, collection, request = label.split(SEPARATOR)
    if not sizes:
        return [service, collection, "**failed**", "", "", "", "", ""]
    small, large = (Figure.of(samples, "cpu") for samples in sizes.values())
    size = max(sizes, key=int)
    factor = marked(number(large.value / small.value), small, large)
    figures = [number(small.value), number(large.value), Spread("cpu").cell(sizes, size), factor]
    return [service, collection, request, f"{int(size):,}".replace(",", " "), *figures]


def growth_line(label: str, sizes: Systems) -> str:
    return f"| {' | '.join(growth_cells(label, sizes))} |"


class Growth(Table):
    """A row for each request, with both sizes."""

    def render(self, loads: Mapping[str, Systems]) -> str:
        titles = ["service", "collection", "request", "size", "CPU at a hundredth, µs", "CPU at the size, µs", "range (rounds)", "factor"]
        return markdown(titles, 3, (growth_cells(label, sizes) for label, sizes in loads.items()))


def rate(unit: str, peer: str | None = None) -> list[Median]:
    return [Median("rate", f"{unit}/s"), Spread("rate"), *([ratio("rate", peer)] if peer else [])]


def cpu_with_spread(title: str, *peers: str) -> list[Median]:
    return [Median("cpu", title), Spread("cpu"), *(ratio("cpu", peer) for peer in peers)]


def latency(unit: str, peer: str) -> list[Median]:
    return [P50, Spread("p50"), ratio("p50", peer), P99, ratio("p99", peer), Median("rate", f"{unit}/s")]


P50, P99, MEMORY = Median("p50", "p50, ms"), Median("p99", "p99, ms"), Median("memory", "peak memory, MiB")
PER_PUT, PER_SPAN = "CPU per put, µs", "CPU per span, µs"
WRITES = [*rate("writes", "openraft"), Median("cpu", "CPU per write, µs")]
LOST = [Highest("spans", "acknowledged spans"), Highest("lost", "lost")]
TLC_CAPTION = """\
Each checker searches two-phase commit with one worker thread, and must count the same states. Times include the start of the process. TLC
interprets a TLA+ specification. The others run one compiled stateright `Model`, which Quorate checks as a `ModelScenario`. A `Machine`, with
its network and disks, costs more for each state."""
INDEPENDENT = f"{CALLERS} callers pause for 0 to {MAX_PAUSE_MS} ms before each request, and each sync takes {SYNC_DELAY_MS} ms longer."

TABLES = {
    "puts": Table("clients", "system", [*rate("puts", "etcd"), Median("cpu", PER_PUT), P50, P99]),
    "etcd-transactions": Table("", "server", [*rate("transactions", "etcd"), Median("cpu", "CPU for each, µs"), P50, P99, MEMORY]),
    "etcd-watchers": Table("load", "server", [P50, Spread("p50"), ratio("p50", "etcd"), P99, ratio("p99", "etcd"), MEMORY]),
    "openraft-disk": Table(
        "clients", "system", [*WRITES, Median("syncs", "syncs per write"), Median("bytes", "disk bytes per write"), P50, P99]
    ),
    "openraft-memory": Table("clients", "system", WRITES),
    "independent-puts": Table("", "system", latency("puts", "etcd"), f"Puts over the network: {INDEPENDENT}"),
    "independent-openraft": Table("", "system", latency("writes", "openraft"), f"An embedded replica: {INDEPENDENT}"),
    "collector": Table("", "", [*rate("spans"), Median("cpu", PER_SPAN), P99, MEMORY]),
    "cluster": Table(
        "fault", "setup", [*LOST, *cpu_with_spread(PER_SPAN, "one node", "two tiers"), P50, Highest("longest", "longest request, ms"), MEMORY]
    ),
    "searches": Table("query", "system", [Highest("spans", "stored spans"), *cpu_with_spread("CPU, ms", "DuckDB"), Median("time", "time, ms")]),
    "growth": Growth("", "", []),
    "locks": Table("locks", "system", [*rate("cycles", "etcd"), Median("cpu", "CPU per cycle, µs")]),
    "transactions": Table("clients", "", [*rate("transactions"), P50, P99, Median("syncs", "syncs per transaction")]),
    "feed": Table("", "", [*rate("deliveries"), P50, P99]),
    "levels": Table("", "level", [*rate("puts", "linearizable"), Median("cpu", PER_PUT), P50, P99]),
    "tracing": Table("clients", "sampled", [Median("rate", "puts/s"), *cpu_with_spread(PER_PUT, "no export"), Highest("dropped", "dropped spans")]),
    "restart": Table("puts", "", [Median("seconds", "time until the first read, s"), Spread("seconds"), MEMORY]),
    "tlc": Table("", "checker", [Highest("states", "states"), *cpu_with_spread("CPU, s", "TLC"), MEMORY, ratio("memory", "TLC")], TLC_CAPTION),
    "symmetry": Table("", "search", [Highest("states", "states"), Median("rate", "states/s"), *cpu_with_spread("CPU, s", "without symmetry")]),
    "actors": Table("", "engine", cpu_with_spread("CPU, s", "`safety`")),
    "proofs": Table("command", "", cpu_with_spread("CPU, s")),
    "baseline-puts": Table("clients", "build", [*rate("puts", "baseline"), *cpu_with_spread(PER_PUT, "baseline")]),
    "baseline-independent": Table("protocol", "build", latency("puts", "baseline"), INDEPENDENT),
    "baseline-slow-syncs": Table(
        "clients", "build", [*rate("puts", "baseline"), P50, P99], f"Raft's clients do not pause, and each sync takes {SYNC_DELAY_MS} ms longer."
    ),
    "baseline-collector": Table("", "build", [*rate("spans", "baseline"), *cpu_with_spread(PER_SPAN, "baseline"), MEMORY]),
    "baseline-cluster": Table("nodes", "build", [*LOST, *cpu_with_spread(PER_SPAN, "baseline"), P50, MEMORY]),
}


def headline(results: Results) -> str:
    """The README's figures. Each is also in another table."""
    puts, checkers = results.samples["puts"], results.samples["tlc"]["two-phase commit"]
    replicas, raft = results.samples["openraft-disk"], results.samples["symmetry"]["Raft"]

    def cell(systems: Systems, system: str, name: str = "rate") -> str:
        return f"{Median(name, '').cell(systems, system)} ({Figure.of(systems[system], name).spread * 100:.0f} %)"

    def row(load: str, clients: str, system: str) -> list[str]:
        systems = puts[clients]
        return [load, cell(systems, system), cell(systems, "etcd"), ratio("rate", "etcd").cell(systems, system)]

    spans = cell(results.samples["collector"]["closed loop"], "Quorate")
    rows = [
        row("puts from 1 client", "1", "Raft"),
        row("puts from 64 clients", "64", "Raft"),
        row("the same, with a gRPC call for each put", "64", "Raft, a call for each put"),
        ["spans that one collector logs, assembles, analyses and stores", spans, "", ""],
    ]
    rates = markdown(["per second (range of the rounds)", "Quorate", f"etcd {results.facts['`etcd`']}", "ratio"], 1, rows)
    writes = [
        [label, cell(systems, "Quorate"), cell(systems, "openraft"), ratio("rate", "openraft").cell(systems, "Quorate")]
        for label, systems in (("from 1 client", replicas["1"]), ("from 4096 clients", replicas["4096"]))
    ]
    titles = ["durable writes per second to an embedded replica", "Quorate", f"openraft {results.facts['`openraft`']}", "ratio"]
    embedded = markdown(titles, 1, writes)
    search = [
        f"checking {Highest('states', '').cell(checkers, 'Quorate')} states of two-phase commit, as a stateright model and in TLA+",
        *(cell(checkers, checker, "cpu") for checker in ("Quorate", "TLC")),
        ratio("cpu", "TLC").cell(checkers, "Quorate"),
    ]
    times = markdown(["CPU seconds (range of the rounds)", "Quorate", f"TLC {results.facts['`tlc`']}", "ratio"], 1, [search])
    plain, reduced = (Median("rate", "").cell(raft, search) for search in ("without symmetry", "with symmetry"))
    machine = (
        "That model is not a `Machine`, whose network and disks cost more for each state. On Raft's `Machine`, one thread checks\n"
        f"{plain} states a second, or {reduced} with symmetry reduction.\n"
    )
    text = f"{rates}\n{embedded}\n{times}\n{machine}".replace(f"\n{DISTURBED_NOTE}\n", "")
    return f"{text}\n{DISTURBED_NOTE}\n" if DISTURBED in text else text


def render(results: Results, name: str) -> str:
    """The text of a region of the manual."""
    match name:
        case "run":
            return markdown(["condition", "value"], 2, results.facts.items())
        case "headline":
            return headline(results)
    return TABLES[name].render(results.samples[name])
