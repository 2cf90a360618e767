#!/usr/bin/env python3
"""Transfers of `examples/postgres` between real databases, while members and servers are killed and members are replaced.

There are three members, and their three databases are on two servers. Every kill happens while a transaction is prepared.
The test passes if
- the sum of all accounts stays the same, and every transfer is in two databases or in none;
- every outcome that a client has received is true, and every request ends;
- after a crash no transaction stays prepared;
- after a replacement, or in a new cluster, `quorate cluster status` names each one that does, and the manual's rule resolves it.

Needs Linux, and Debian's package of PostgreSQL 14 or later. QUORATE_TEST_SEED seeds the faults and the transfers.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import http.client
import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CLIENTS = 3
ACCOUNTS = 100
TOTAL = 3 * ACCOUNTS * 100
# Only a failing run waits this long.
TIMEOUT_SECONDS = 120
# Longer than a member of the example waits before it asks for a decision again.
SETTLE_SECONDS = 8


def wait_for(what, condition, pause=0.3):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(pause)
    return value


def reserve_ports():
    """Yields the ports of a block, which it locks as `quorate_process::ports` does."""
    for first in random.SystemRandom().sample(range(23_040, 32_768, 32), 100):
        with socket.socket(type=socket.SOCK_DGRAM) as lock:
            try:
                lock.bind(("127.0.0.1", first))
                for port in range(first, first + 32):
                    with socket.socket() as probe:
                        probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            yield from range(first, first + 32)


class Server:
    """A PostgreSQL server."""

    def __init__(self, programs, folder, port):
        self.programs, self.folder, self.port, self.process = programs, folder, port, None
        folder.mkdir()
        # PostgreSQL refuses to run as root.
        self.user = {"user": "postgres", "group": "postgres", "extra_groups": []} if os.geteuid() == 0 else {}
        if self.user:
            shutil.chown(folder, "postgres", "postgres")
        initdb = [programs / "initdb", "--no-sync", "--no-locale", "--auth=trust", "--username=bank", folder]
        subprocess.run(initdb, check=True, stdout=subprocess.DEVNULL, cwd=folder, **self.user)

    def start(self):
        settings = ["listen_addresses=127.0.0.1", "unix_socket_directories=", "max_prepared_transactions=100"]
        command = [self.programs / "postgres", "-D", self.folder, "-p", str(self.port), *(f"--{it}" for it in settings)]

        def is_ready():
            # A new server exits while processes of the killed one still have its shared memory.
            if self.process is None or self.process.poll() is not None:
                with self.folder.with_suffix(".log").open("a") as log:
                    self.process = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.folder, **self.user)
            return self.psql("postgres", "SELECT 1").returncode == 0

        wait_for("a server", is_ready)

    def psql(self, database, sql):
        address = f"host=127.0.0.1 port={self.port} user=bank dbname={database} sslmode=disable"
        command = [self.programs / "psql", "-XAtq", "-c", sql, address]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)

    def signal(self, number):
        """Signals all processes of the server. Each has a process group of its own."""
        pid = self.process.pid
        os.kill(pid, signal.SIGSTOP)  # The server must not start or reap a process meanwhile.
        children = subprocess.run(["ps", "-o", "pid=", "--ppid", str(pid)], capture_output=True, check=False)
        for process in [*map(int, children.stdout.split()), pid]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, number)

    def kill(self):
        self.signal(signal.SIGKILL)
        self.process.wait()

    def stop(self):
        if self.process and self.process.poll() is None:
            self.signal(signal.SIGCONT)
            self.process.send_signal(signal.SIGQUIT)
            self.process.wait(TIMEOUT_SECONDS)


class Database:
    def __init__(self, server, name):
        self.server, self.name = server, name
        self.url = f"postgres://bank@127.0.0.1:{server.port}/{name}"
        server.psql("postgres", f"CREATE DATABASE {name}").check_returncode()
        self.rows((ROOT / "examples/postgres/schema.sql").read_text())

    def rows(self, sql):
        result = self.server.psql(self.name, sql)
        assert result.returncode == 0, result.stderr
        return result.stdout.splitlines()

    def prepared(self):
        return {gid.split()[0] for gid in self.rows(f"SELECT gid FROM pg_prepared_xacts WHERE database = '{self.name}'")}

    def is_idle(self):
        others = "backend_type = 'client backend' AND pid <> pg_backend_pid()"
        return not self.rows(f"SELECT pid FROM pg_stat_activity WHERE datname = '{self.name}' AND {others}")


class Member:
    def __init__(self, number, database, ports):
        self.number, self.database, self.process, self.command = number, database, None, None
        self.peer, self.port = next(ports), next(ports)

    def configure(self, program, folder, members, *arguments):
        self.file = folder / f"member-{self.port}.toml"
        text = f'cluster = "bank"\nid = {self.number}\ndata = "{self.file.with_suffix("")}"\n'
        for it in members:
            text += f'[members.{it.number}]\npeer = "127.0.0.1:{it.peer}"\nclient = "127.0.0.1:{it.port}"\n'
        self.file.write_text(text)
        self.command = [program, self.file, self.database.url, *arguments]

    def start(self):
        with self.file.with_suffix(".log").open("a") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log)

    def kill(self):
        assert self.process.poll() is None, f"member {self.number} has exited by itself"
        self.process.kill()
        self.process.wait()

    def post(self, path, body=None):
        """Returns the status and the text, or two Nones if the member is down. A timeout fails the test."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_SECONDS)) as link:
            try:
                link.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
                response = link.getresponse()
                return response.status, response.read().decode()
            except (ConnectionError, http.client.HTTPException):
                return None, None


class Bank:
    def __init__(self, options, folder, seed):
        self.options, self.folder, self.random = options, folder, random.Random(seed)
        self.ports, self.servers, self.databases, self.members = reserve_ports(), [], [], []
        # For each transfer, True if its client has received a commit, and False for an abort.
        self.outcomes = {}
        self.counts, self.lock = collections.Counter(), threading.Lock()

    def start(self):
        programs = max(Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent
        for name in "ab":
            self.servers.append(Server(programs, self.folder / name, next(self.ports)))
            self.servers[-1].start()
        self.databases = [Database(self.servers[at % 2], f"bank{at}") for at in range(3)]
        self.found()

    def stop(self):
        for member in self.members:
            if member.process:
                member.process.kill()
                member.process.wait()
        for server in self.servers:
            server.stop()

    def found(self):
        self.members = [Member(at + 1, database, self.ports) for at, database in enumerate(self.databases)]
        for member in self.members:
            member.configure(self.options.program, self.folder, self.members)
            member.start()
        founded = self.quorate("cluster", "init", "--timeout", TIMEOUT_SECONDS - 1)
        assert founded.returncode == 0, founded.stdout

    def quorate(self, *arguments):
        endpoints = ",".join(f"127.0.0.1:{member.port}" for member in self.members)
        command = [self.options.quorate, *map(str, arguments), "--endpoints", endpoints]
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.run(command, **output, timeout=TIMEOUT_SECONDS, check=False)

    def count(self, *events):
        with self.lock:
            self.counts.update(events)

    def transfer(self, draw):
        coordinator, sides = draw.choice(self.members), draw.sample(self.members, 2)
        status, name = coordinator.post("/ids")
        if status != 200:
            return
        # One account does not exist, and some amounts exceed the balance.
        source, target = ([member.number, draw.randint(0, ACCOUNTS)] for member in sides)
        body = {"id": name, "from": source, "to": target, "amount": draw.randint(1, 120), "blocking": draw.random() < 0.5}
        for _ in range(3):
            status, text = coordinator.post("/transfers", body)
            if status in (200, 409):
                self.outcomes[name] = status == 200
                break
            assert status in (None, 503), f"{status}: {text}"
            self.count("unknown outcomes")
            time.sleep(0.5)
        if status == 200:
            mode = "blocking" if body["blocking"] else "non-blocking"
            self.count(f"{mode} commits", *(f"commits in {member.database.name}" for member in sides))
        elif status == 409:
            self.count("overdrafts" if "check constraint" in text else "other aborts")

    @contextlib.contextmanager
    def load(self):
        stopped = threading.Event()

        def client(draw):
            while not stopped.wait(draw.uniform(0, 0.3)):
                self.transfer(draw)

        with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
            clients = [pool.submit(client, random.Random(self.random.random())) for _ in range(CLIENTS)]
            try:
                yield
            finally:
                stopped.set()
            for finished in clients:
                finished.result()

    def wait_for_commits(self):
        before, events = self.counts.copy(), [f"commits in {database.name}" for database in self.databases]
        wait_for("commits in all databases", lambda: all(self.counts[it] >= before[it] + 3 for it in events))

    def pause_while_prepared(self, members):
        """Returns with the members paused, at a moment at which one of their databases has a prepared transaction."""

        def attempt():
            for member in members:
                member.process.send_signal(signal.SIGSTOP)
            databases = [member.database for member in members]
            # A commit that is under way may still end a transaction, so the first answer is checked again.
            if any(it.prepared() for it in databases):
                time.sleep(0.2)
                if any(it.prepared() for it in databases):
                    return True
            for member in members:
                member.process.send_signal(signal.SIGCONT)
            return False

        wait_for("a prepared transaction", attempt, pause=0.1)

    def kill_while_prepared(self, members):
        while True:
            self.pause_while_prepared(members)
            for member in members:
                member.kill()
            wait_for("the end of the members' sessions", lambda: all(it.database.is_idle() for it in members))
            if any(member.database.prepared() for member in members):
                return self.count("members killed while prepared")
            for member in members:
                member.start()

    def crash(self, members):
        self.kill_while_prepared(members)
        time.sleep(self.random.uniform(0, 5))
        for member in members:
            member.start()

    def crash_member(self):
        self.crash([self.random.choice(self.members)])

    def crash_all_members(self):
        self.crash(self.members)

    def crash_server(self, at):
        member, server = self.members[at], self.servers[at]
        self.pause_while_prepared([member])
        server.kill()
        time.sleep(self.random.uniform(0, 2))
        server.start()
        if member.database.prepared():
            self.count("servers killed while prepared")
        # The second crash meets a member that is sending the decisions.
        member.process.send_signal(signal.SIGCONT)
        time.sleep(self.random.uniform(0, 0.1))
        server.kill()
        time.sleep(self.random.uniform(1, 4))
        server.start()

    def pause_server(self):
        """A paused server accepts connections and never answers, so only the member's own limits end its waits."""
        server, aborts = self.random.choice(self.servers), self.counts["other aborts"]
        server.signal(signal.SIGSTOP)
        wait_for("a finding", lambda: "cannot list its prepared" in self.quorate("cluster", "status").stdout, pause=1)
        wait_for("an abort", lambda: self.counts["other aborts"] > aborts)
        server.signal(signal.SIGCONT)

    def replace_member(self, at):
        old = self.members[at]
        self.kill_while_prepared([old])
        new = Member(max(member.number for member in self.members) + 1, old.database, self.ports)
        self.members[at] = new
        new.configure(self.options.program, self.folder, self.members, "join")
        new.start()
        replace = ("member", "replace", old.number, new.number, "--force")
        wait_for("the replacement", lambda: self.quorate(*replace).returncode == 0, pause=1)
        self.count("members replaced")

    def replace_cluster(self):
        self.kill_while_prepared(self.members)
        left = [database.prepared() for database in self.databases]
        self.found()
        self.wait_for_commits()
        for database, prepared in zip(self.databases, left):
            assert prepared <= database.prepared(), "the new cluster has decided a transaction of the old one"

    def prepared(self):
        return {(member, txn) for member in self.members for txn in member.database.prepared()}

    def named(self):
        """The transactions that the findings name, with their members."""
        status = self.quorate("cluster", "status").stdout
        findings = dict(re.findall(r"the store of member (\d+) has prepared [^:]*: ([^;]*)", status))
        names = {member: findings.get(str(member.number), "") for member in self.members}
        return {(member, txn) for member, text in names.items() for txn in re.findall(r"n[\d.]+", text)}

    def resolve(self):
        """Acts as the manual tells an operator to."""

        def is_settled():
            if not (prepared := self.prepared()):
                return True
            if not prepared <= self.named():
                return False
            time.sleep(SETTLE_SECONDS)
            return prepared == self.prepared()

        wait_for("a finding for each prepared transaction", is_settled, pause=1)
        for member, txn in self.prepared():
            [work] = member.database.rows(f"SELECT work FROM transactions WHERE txn = '{txn}'")
            query = f"SELECT txn FROM transactions WHERE txn = '{txn}' AND committed"
            commit = self.outcomes.get(work.split("'")[1]) or any(it.rows(query) for it in self.databases)
            status, _ = member.post(f"/resolve/{txn}/{json.dumps(commit)}")
            # A member refuses if it has adopted the decision that another one has just received.
            assert status in (202, 409), status
            self.count("resolved by commit" if commit else "resolved by abort")

    def check(self):
        wait_for("the end of all prepared transactions", lambda: not self.prepared(), pause=1)
        wait_for("a healthy cluster", lambda: self.quorate("cluster", "status", "--all").returncode == 0, pause=1)
        total = sum(int(database.rows("SELECT sum(balance) FROM accounts")[0]) for database in self.databases)
        assert total == TOTAL, f"the sum is {total}"
        entries = collections.defaultdict(list)
        for database in self.databases:
            for row in database.rows("SELECT transfer, amount FROM entries"):
                name, amount = row.split("|")
                entries[name].append(int(amount))
        for name, amounts in entries.items():
            assert len(amounts) == 2 and sum(amounts) == 0, f"transfer {name} has the entries {amounts}"
        for name, is_committed in self.outcomes.items():
            assert is_committed == (name in entries), f"the client of transfer {name} has received a wrong outcome"

    def run(self):
        faults = [(self.crash_member,), (self.crash_member,), (self.crash_all_members,), (self.pause_server,)]
        faults += [(self.crash_server, at) for at in range(2)]
        faults += [(self.replace_member, at) for at in range(3)] + [(self.replace_cluster,)]
        self.random.shuffle(faults)
        for fault, *arguments in faults:
            print(fault.__name__, *arguments, flush=True)
            with self.load():
                self.wait_for_commits()
                fault(*arguments)
                self.wait_for_commits()
            if fault in (self.replace_member, self.replace_cluster):
                self.resolve()
            self.check()
        print(", ".join(f"{event}: {count}" for event, count in sorted(self.counts.items())))
        expected = ["blocking commits", "non-blocking commits", "overdrafts", "other aborts", "unknown outcomes"]
        for event in [*expected, "members killed while prepared", "servers killed while prepared", "members replaced"]:
            assert self.counts[event], f"the run has had no {event}"
        assert self.counts["resolved by commit"] + self.counts["resolved by abort"], "no transaction was resolved"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path, help="the example's program")
    parser.add_argument("quorate", type=Path, help="the program `quorate`")
    options, seed = parser.parse_args(), int(os.environ.get("QUORATE_TEST_SEED", "1"))
    folder = Path(tempfile.mkdtemp(prefix="quorate-postgres-"))
    folder.chmod(0o755)
    print(f"seed {seed}; a failed run leaves its logs and data in {folder}", flush=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    bank = Bank(options, folder, seed)
    try:
        bank.start()
        bank.run()
    finally:
        bank.stop()
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
