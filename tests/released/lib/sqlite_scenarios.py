"""The scenario of the SQLite example, like those of scenarios.py."""

from __future__ import annotations

import json
from pathlib import Path

from processes import Broken, Processes, Sqlite
from scenarios import do
from web import call

MEMBER = """\
{id}
--peers=127.0.0.1:21461,127.0.0.1:21462,127.0.0.1:21463
--data=data/{id}
--log-mib=1
"""

TABLES = """
CREATE TABLE guests (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, photo BLOB, score REAL);
CREATE TABLE visits (guest INTEGER REFERENCES guests, day TEXT);
CREATE TRIGGER first_visit AFTER INSERT ON guests BEGIN INSERT INTO visits VALUES (new.id, date('2026-01-31', '+1 day')); END;
INSERT INTO guests (name, photo, score) VALUES (?, x'00ff', ?), (?, NULL, NULL)
"""


def send(url: str, sql: str, *params: str | float, method: str = "POST", status: int = 200) -> None:
    answer = call(method, url, json.dumps({"sql": sql, "params": params}))
    if answer["status"] != status:
        raise Broken(f"{sql[:100]} was answered with {answer}")


def add_once(url: str, name: str) -> str:
    """Adds a guest in a new session, which is returned."""
    [session] = call("POST", f"{url}/sessions")["body"]
    send(f"{url}/sessions/{session}/1", "INSERT INTO guests (name) VALUES (?) RETURNING id", name, method="PUT")
    return str(session)


def sqlite(processes: Processes, directory: Path) -> dict[str, str]:
    """Three members that were killed, after their logs were cut and the third has imported an image; a backup."""
    for member in (1, 2, 3):
        (directory / f"s{member}.flags").write_text(MEMBER.format(id=member))
    running = Sqlite(processes, directory)
    running.start()
    first, _, third = running.urls.values()
    running.stop(3)
    send(f"{first}/execute", TABLES, "Ada", 1.5, "Jürgen 😀")
    names = {"EARLY": add_once(first, "Berta")}
    # Spaces take no room in the archive.
    for _ in range(24):
        send(f"{first}/execute", "SELECT 1" + " " * 250_000)
    running.start(3)
    send(f"{third}/query", "SELECT * FROM guests")
    if "imported_images: 0" in call("GET", f"{third}/ready")["body"]:
        raise Broken("member 3 has caught up without an image")
    do(running, "quorate kv put greeting hello; mkdir files; quorate backup save files/sqlite-backup")
    send(f"{third}/execute", "ALTER TABLE guests ADD COLUMN city TEXT DEFAULT 'Bonn'")
    send(f"{third}/execute", "INSERT INTO guests (name) VALUES ('Never'); INSERT INTO guests (name) VALUES ('Ada')", status=400)
    names["LATE"] = add_once(third, "Carla")
    for url in running.urls.values():
        send(f"{url}/query", "SELECT * FROM guests")
    running.kill()
    return names


ALL = (sqlite,)
