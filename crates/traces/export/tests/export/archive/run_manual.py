"""Runs the manual's examples for one reader on the archives that manual.rs has written.

Each archive has six services. Each service has one trace with the spans `op 1` and `op 2` in each of two hours.
"""

import re
import sys
from pathlib import Path
from typing import Any

SHORT_NAMES = {"cart", "订单", "café 1/2%", "null"}


def examples(manual: Path, language: str, word: str) -> list[str]:
    text = "".join(page.read_text() for page in sorted(manual.rglob("*.md")))
    blocks = re.findall(f"```{language}\n(.*?)```", text, re.DOTALL)
    return [block for block in blocks if word in block]


def check_services(services: list[str]) -> None:
    assert len(set(services)) == 6 and set(services) > SHORT_NAMES, services


def run_duckdb(manual: Path, single: str, cluster: str) -> None:
    import duckdb

    # An example whose path is not replaced must fail here, without a download of DuckDB's extension for S3.
    database = duckdb.connect(config={"autoinstall_known_extensions": False, "autoload_known_extensions": False})
    [of_single] = examples(manual, "sql", "read_parquet('archive/")
    [of_cluster] = examples(manual, "sql", "read_parquet('s3://traces/production/")
    rows = database.sql(of_single.replace("'archive/", f"'{single}/")).fetchall()
    check_services([row[0] for row in rows])
    assert {row[2:] for row in rows} == {(2, 1.0)}, rows
    of_cluster = of_cluster.replace("s3://traces/production", cluster)
    for service in SHORT_NAMES:
        rows = database.sql(of_cluster.replace("'cart'", f"'{service}'")).fetchall()
        assert sorted(rows) == [("op 1", 2), ("op 2", 2)], (service, rows)
    all_services = of_cluster.replace("SELECT name", "SELECT service").replace("= 'cart'", "!= ''")
    check_services([row[0] for row in database.sql(all_services).fetchall()])


def run_spark(manual: Path, single: str, cluster: str) -> None:
    from pyspark.sql import SparkSession

    spark = SparkSession.builder.master("local[1]").config("spark.ui.enabled", "false").getOrCreate()
    [example] = examples(manual, "python", "spark.read")
    for archive in single, cluster:
        names: dict[str, Any] = {"spark": spark}
        exec(example.replace('"archive"', repr(archive)), names)
        rows = names["spans"].collect()
        check_services([row.service for row in rows])
        assert len(rows) == 24 and {row.hour for row in rows} == {9, 13}, rows
        assert {(row.start.year, row.attributes["http.route"]) for row in rows} == {(2026, "/cart")}, rows
    spark.stop()


if __name__ == "__main__":
    reader, pages, *archives = sys.argv[1:]
    {"duckdb": run_duckdb, "pyspark": run_spark}[reader](Path(pages), *archives)
