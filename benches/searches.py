#!/usr/bin/env python3
"""Measures searches and metrics queries of a collector, and of DuckDB on the collector's Parquet export.

    pip install duckdb
    benches/searches.py target/production/quorate --spans 5000000

The program must be built with the feature `parquet`. The data goes below TMPDIR: choose a real disk. Linux only.
"""

import argparse
import itertools
import json
import os
import re
import statistics
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import duckdb  # type: ignore[import-not-found, unused-ignore]

CYCLE_TRACES = 20_000
TRACE_SPANS = 14
STEP_S = 10
RARE = "customer-rare"


class Collector:
    """A collector with an empty directory, which exports to Parquet files."""

    def __init__(self, program: str, directory: Path) -> None:
        self.archive = directory / "archive"
        config = directory / "collector.toml"
        config.write_text(f'[archive]\nurl = "file://{self.archive}"\nfile_age = "60s"\n')
        log = directory / "log"
        ports = [word for name in ("grpc", "http", "query") for word in (f"--{name}", "127.0.0.1:0")]
        command = [program, "collector", "--config", str(config), "--data", str(directory / "data"), *ports]
        with log.open("w") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=output)
        while "is ready" not in log.read_text():
            if self.process.poll() is not None:
                raise SystemExit(log.read_text())
            time.sleep(0.1)
        ready = log.read_text().split("is ready", 1)[1]
        self.grpc, self.http, self.query = re.findall(r"127\.0\.0\.1:\d+", ready)[:3]

    def get(self, path: str, **parameters: object) -> Any:
        url = f"http://{self.query}{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(url) as response:
            return json.load(response)

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def send_rare_span(self) -> None:
        now = time.time_ns()
        span = {
            "traceId": "5a" * 16,
            "spanId": "5a" * 8,
            "name": "cart.prepare",
            "startTimeUnixNano": str(now),
            "endTimeUnixNano": str(now + 1000),
            "attributes": [{"key": "app.customer.id", "value": {"stringValue": RARE}}],
        }
        resource = {"attributes": [{"key": "service.name", "value": {"stringValue": "cart"}}]}
        body = json.dumps({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": [span]}]}]})
        headers = {"content-type": "application/json"}
        urllib.request.urlopen(urllib.request.Request(f"http://{self.http}/v1/traces", body.encode(), headers)).close()


def load(program: str, collector: Collector, spans: int) -> int:
    """Sends about that many spans, waits until all are stored and exported, and returns their number."""
    collector.send_rare_span()
    cycles = max(1, round(spans / (CYCLE_TRACES * TRACE_SPANS)))
    options = ["--endpoint", collector.grpc, "--traces", str(CYCLE_TRACES), "--cycles", str(cycles)]
    subprocess.run([program, "bench", "otlp", *options], check=True, stdout=subprocess.DEVNULL)
    while collector.get("/api/quorate/live")["openTraces"] > 0:
        time.sleep(1)
    store = collector.get("/api/quorate/live")["store"]
    print(f"{store['spans']} spans, {store['storedBytes'] / store['spans']:.1f} bytes each in the store", flush=True)
    count = f"SELECT count(*) FROM '{collector.archive}/**/*.parquet'"
    while not any(collector.archive.rglob("*.parquet")) or duckdb.sql(count).fetchall()[0][0] < store["spans"]:
        time.sleep(2)
    return int(store["spans"])


def measure(run: Callable[[], int], cpu_seconds: Callable[[], float], rounds: int) -> tuple[int, str]:
    """Returns the result of a query, and its median time and mean CPU time after one run for warming up."""
    result = run()
    times, before = [], cpu_seconds()
    for _ in range(rounds):
        begun = time.perf_counter()
        run()
        times.append(time.perf_counter() - begun)
    return result, f"{statistics.median(times) * 1000:.0f} | {(cpu_seconds() - before) / rounds * 1000:.0f}"


def compare(collector: Collector, window: dict[str, int], rounds: int) -> None:
    files = f"'{collector.archive}/**/*.parquet'"

    def jaeger(value: str) -> int:
        times = {name: seconds * 1_000_000 for name, seconds in window.items()}
        tags = json.dumps({"app.customer.id": value})
        return len(collector.get("/api/traces", service="cart", tags=tags, limit=20, **times)["data"])

    def traceql(query: str) -> int:
        return len(collector.get("/tempo/api/search", q=query, limit=20, **window).get("traces", []))

    # The cache of metrics queries tells them apart by their text.
    paddings = itertools.count(1)

    def rate(padding: int) -> int:
        query = "{} | rate() by (resource.service.name)" + " " * padding
        series = collector.get("/tempo/api/metrics/query_range", q=query, step=STEP_S, **window)["series"]
        return round(sum(sample.get("value", 0) for one in series for sample in one["samples"]) * STEP_S)

    def sql_search(condition: str) -> int:
        query = f"SELECT trace_id FROM {files} WHERE {condition} GROUP BY 1 ORDER BY min(start) DESC LIMIT 20"
        return len(duckdb.sql(query).fetchall())

    def sql_rate() -> int:
        query = f"SELECT service, epoch_ns(start) // {STEP_S * 10**9}, count(*) FROM {files} GROUP BY ALL"
        return sum(row[2] for row in duckdb.sql(query).fetchall())

    customer = "attributes['app.customer.id']"
    queries: list[tuple[str, Callable[[], int], Callable[[], int]]] = [
        ("absent value, Jaeger", lambda: jaeger("nobody"), lambda: sql_search(f"service = 'cart' AND {customer} = 'nobody'")),
        ("absent value, TraceQL", lambda: traceql('{ span.app.customer.id = "nobody" }'), lambda: sql_search(f"{customer} = 'nobody'")),
        ("rare value, TraceQL", lambda: traceql(f'{{ span.app.customer.id = "{RARE}" }}'), lambda: sql_search(f"{customer} = '{RARE}'")),
        (
            "errors of a service",
            lambda: traceql('{ resource.service.name = "cart" && status = error }'),
            lambda: sql_search("service = 'cart' AND status = 'error'"),
        ),
        ("rate by service", lambda: rate(next(paddings)), sql_rate),
        ("rate by service, repeated", lambda: rate(0), sql_rate),
    ]
    print("| query | result | Quorate, ms | CPU, ms | DuckDB, ms | CPU, ms |")
    for name, ours, theirs in queries:
        result, our_times = measure(ours, collector.cpu_seconds, 4 * rounds)
        expected, their_times = measure(theirs, time.process_time, rounds)
        if result != expected:
            raise SystemExit(f"{name}: Quorate's result is {result}, DuckDB's is {expected}")
        print(f"| {name} | {result} | {our_times} | {their_times} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", help="the quorate program")
    parser.add_argument("--spans", type=int, default=5_000_000, help="approximate number of spans")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each DuckDB query; Quorate gets four times as many")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="quorate-bench.") as directory:
        collector = Collector(arguments.program, Path(directory))
        try:
            begun = int(time.time())
            load(arguments.program, collector, arguments.spans)
            compare(collector, {"start": begun - 600, "end": int(time.time()) + 600}, arguments.rounds)
        finally:
            collector.process.terminate()
            collector.process.wait()


if __name__ == "__main__":
    main()
