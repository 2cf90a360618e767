"""Searches and metrics queries of a collector, beside DuckDB on the collector's Parquet export."""

import importlib
import itertools
import json
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import servers
from servers import Collectors, Failure, bench

from .results import Sample
from .rounds import Run

# With 14 spans in a trace, these are about two million spans.
CYCLE_TRACES = 20_000
CYCLES = 7
STEP_SECONDS = 10
# A query is repeated for at least this time.
TRIAL_SECONDS = 0.5

# Runs a query, and returns the number of its traces or spans.
Query = Callable[[], int]


def config(file_age_seconds: int) -> str:
    return f'[archive]\nurl = "file://FOLDER/archive"\nfile_age = "{file_age_seconds}s"\n'


def check_export(quorate: Path) -> None:
    """Fails if the program was built without the feature `parquet`."""
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "collector.toml"
        file.write_text(config(1).replace("FOLDER", folder))
        servers.run(quorate, "collector", "config", "check", file)


class Queries:
    """The same queries for a collector and for DuckDB."""

    def __init__(self, collector: Collectors, duckdb: Any) -> None:
        self.collector, self.duckdb = collector, duckdb
        self.archive = collector.folder / "archive"
        self.files = f"'{self.archive}/**/*.parquet'"
        self.window = {"start": int(time.time()) - 600, "end": int(time.time()) + 900}
        # The cache of metrics queries distinguishes them by their text.
        self.paddings = itertools.count(1)

    def jaeger(self, customer: str) -> int:
        times = {name: seconds * 1_000_000 for name, seconds in self.window.items()}
        tags = json.dumps({"app.customer.id": customer})
        return len(self.collector.get("/api/traces", service="cart", tags=tags, limit=20, **times)["data"])

    def traceql(self, query: str) -> int:
        return len(self.collector.get("/tempo/api/search", q=query, limit=20, **self.window).get("traces", []))

    def rate(self, is_cached: bool) -> int:
        query = "{} | rate() by (resource.service.name)" + " " * (0 if is_cached else next(self.paddings))
        series = self.collector.get("/tempo/api/metrics/query_range", q=query, step=STEP_SECONDS, **self.window)["series"]
        return round(sum(sample.get("value", 0) for one in series for sample in one["samples"]) * STEP_SECONDS)

    def sql_search(self, condition: str) -> int:
        query = f"SELECT trace_id FROM {self.files} WHERE {condition} GROUP BY 1 ORDER BY min(start) DESC LIMIT 20"
        return len(self.duckdb.sql(query).fetchall())

    def sql_rate(self) -> int:
        query = f"SELECT service, epoch_ns(start) // {STEP_SECONDS * 10**9}, count(*) FROM {self.files} GROUP BY ALL"
        return sum(row[2] for row in self.duckdb.sql(query).fetchall())

    def exported_spans(self) -> int:
        has_files = any(self.archive.rglob("*.parquet"))
        return int(self.duckdb.sql(f"SELECT count(*) FROM {self.files}").fetchall()[0][0]) if has_files else 0

    def pairs(self) -> dict[str, tuple[Query, Query]]:
        absent = "attributes['app.customer.id'] = 'nobody'"
        return {
            "absent attribute value, Jaeger's API": (
                partial(self.jaeger, "nobody"),
                partial(self.sql_search, f"service = 'cart' AND {absent}"),
            ),
            "absent attribute value, TraceQL": (
                partial(self.traceql, '{ span.app.customer.id = "nobody" }'),
                partial(self.sql_search, absent),
            ),
            "the newest 20 traces with an error in one service": (
                partial(self.traceql, '{ resource.service.name = "cart" && status = error }'),
                partial(self.sql_search, "service = 'cart' AND status = 'error'"),
            ),
            "`rate() by (resource.service.name)` over all spans": (partial(self.rate, False), self.sql_rate),
            "the same query, repeated": (partial(self.rate, True), self.sql_rate),
        }


def is_idle(collector: Collectors) -> bool:
    before = collector.cpu_seconds()
    time.sleep(2)
    return collector.cpu_seconds() - before < 0.1


def repeat(query: Query, cpu_seconds: Callable[[], float], spans: int) -> Sample:
    begun, cpu_before, count = time.monotonic(), cpu_seconds(), 0
    while (seconds := time.monotonic() - begun) < TRIAL_SECONDS:
        query()
        count += 1
    return {"cpu": (cpu_seconds() - cpu_before) * 1000 / count, "time": seconds * 1000 / count, "spans": spans}


def searches(run: Run) -> None:
    sys.path.insert(0, str(run.programs["duckdb"]))
    # The file age is long enough for a few large files, which are the best case for DuckDB.
    with Collectors(run.quorate, 1, config(run.size(20, 2))) as collector, importlib.import_module("duckdb").connect() as duckdb:
        duckdb.sql("SET enable_progress_bar = false")
        queries = Queries(collector, duckdb)
        options = ["--traces", run.size(CYCLE_TRACES, 500), "--cycles", run.size(CYCLES)]
        spans = bench(run.quorate, "otlp", "--endpoint", collector.grpc[0], *options)["spans"]
        collector.wait_until(lambda: queries.exported_spans() >= spans, "the export is not complete")
        # The store's compactions would otherwise count towards the queries.
        collector.wait_until(partial(is_idle, collector), "the collector is still busy", pause_seconds=0)
        for name, (ours, theirs) in queries.pairs().items():
            # This also warms both up.
            if (result := ours()) != (expected := theirs()):
                raise Failure(f"{name}: Quorate's result is {result}, and DuckDB's is {expected}")
            trials = {
                "Quorate": partial(repeat, ours, collector.cpu_seconds, spans),
                "DuckDB": partial(repeat, theirs, time.process_time, spans),
            }
            run.compare("searches", name, trials, ["cpu"])
