"""A saga participant over HTTP that reserves seats: python3 participant.py PORT DATABASE

    [[step]]
    do = "http://127.0.0.1:8080/seats"
    undo = "http://127.0.0.1:8080/seats"
    input = { seats = 2 }
"""

import json
import sqlite3
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

db = sqlite3.connect(sys.argv[2])
db.execute("CREATE TABLE IF NOT EXISTS steps (key TEXT PRIMARY KEY, state TEXT)")
db.execute("CREATE TABLE IF NOT EXISTS stock AS SELECT 10 AS free")


def handle(key: str, action: str, seats: int) -> int:
    """Returns the HTTP status. The state of the step and its effect change in one transaction."""
    with db:
        (state,) = db.execute("SELECT max(state) FROM steps WHERE key = ?", [key]).fetchone()
        if action == "undo":
            if state == "done":
                db.execute("UPDATE stock SET free = free + ?", [seats])
            # Recorded even if the step never ran: its request may still be in flight.
            db.execute("REPLACE INTO steps VALUES (?, 'undone')", [key])
            return 200
        if state is not None:
            return 200 if state == "done" else 422
        if db.execute("UPDATE stock SET free = free - ? WHERE free >= ?", [seats, seats]).rowcount == 0:
            return 422
        db.execute("INSERT INTO steps VALUES (?, 'done')", [key])
        return 200


class Participant(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(handle(request["key"], request["action"], request["input"]["seats"]))
        self.send_header("Content-Length", "0")
        self.end_headers()


HTTPServer(("127.0.0.1", int(sys.argv[1])), Participant).serve_forever()
