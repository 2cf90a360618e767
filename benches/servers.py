"""Starts members, etcd and collectors on loopback ports, awaits and stops them, and reads their CPU time and memory.

The scripts in this folder share this module. It needs Linux. All data is kept below TMPDIR.
"""

import contextlib
import itertools
import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Self

TIMEOUT_SECONDS = 120
# These ports are below the kernel's ephemeral range, so no outgoing connection takes one while a server is down.
PORTS = (20_000 + number % 12_000 for number in itertools.count(os.getpid() * 101))


class Failure(Exception):
    """A program has failed, or a measurement is not valid."""


def interrupt_on_signals() -> None:
    """Treats SIGTERM and the closing of the terminal like Ctrl-C, so that the servers are stopped and their data is removed."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        # Under nohup, SIGHUP must remain ignored.
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)


def free_address() -> str:
    for port in itertools.islice(PORTS, 1000):
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            continue
        return f"127.0.0.1:{port}"
    raise Failure("there is no free port on 127.0.0.1")


def is_listening(address: str) -> bool:
    host, port = address.split(":")
    with socket.socket() as client:
        return client.connect_ex((host, int(port))) == 0


def fetch(address: str, path: str, **parameters: object) -> str:
    query = f"?{urllib.parse.urlencode(parameters)}" if parameters else ""
    with urllib.request.urlopen(f"http://{address}{path}{query}", timeout=TIMEOUT_SECONDS) as response:
        return str(response.read().decode())


def metric(address: str, name: str) -> int:
    """The value of a metric without labels."""
    for line in fetch(address, "/metrics").splitlines():
        if line.startswith(f"{name} "):
            return round(float(line.split()[1]))
    raise Failure(f"{address} has no metric {name}")


def environment(added: Mapping[str, str] | None) -> dict[str, str]:
    """Leaves out the user's settings of OpenTelemetry, with which the measured programs would export their spans to the user's backend."""
    return {name: value for name, value in os.environ.items() if not name.startswith("OTEL_")} | dict(added or {})


def run(*words: object, env: Mapping[str, str] | None = None, timeout_seconds: float = 900) -> str:
    """Runs a program that must succeed, and returns its standard output."""
    command, variables = [str(word) for word in words], environment(env)
    try:
        ended = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=timeout_seconds, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failure(str(error)) from error
    if ended.returncode != 0:
        output = (ended.stdout + ended.stderr)[-2000:]
        raise Failure(f"`{' '.join(command)}` has exited with status {ended.returncode}:\n{output}")
    return ended.stdout


def bench(quorate: object, *words: object) -> Any:
    """Runs `quorate bench` and returns its report. That command fails if a request has failed."""
    with tempfile.TemporaryDirectory() as folder:
        report = Path(folder) / "report.json"
        run(quorate, "bench", *words, "--json", report)
        return json.loads(report.read_text())


class Process:
    """A server that can be killed and started again. With `is_piped`, only its standard error goes to `log`."""

    def __init__(self, words: Sequence[object], log: Path, env: Mapping[str, str] | None, is_piped: bool) -> None:
        self.words, self.log, self.is_piped = [str(word) for word in words], log, is_piped
        self.env = environment(env)
        self.earlier_cpu_seconds = 0.0
        self.start()

    def start(self) -> None:
        with self.log.open("w") as log:
            output = subprocess.PIPE if self.is_piped else log
            self.child = subprocess.Popen(self.words, env=self.env, stdin=subprocess.DEVNULL, stdout=output, stderr=log, bufsize=0)
        self.pid = self.child.pid

    def kill(self) -> None:
        if self.child.poll() is None:
            self.earlier_cpu_seconds = self.cpu_seconds()
        with self.child:
            self.child.kill()

    def cpu_seconds(self) -> float:
        """The user and system time, including that of earlier starts."""
        # This is the id that clock_getcpuclockid returns. The times in /proc have a resolution of only 10 ms.
        return self.earlier_cpu_seconds + time.clock_gettime(~self.pid << 3 | 2)

    def counter(self, file: str, name: str) -> int:
        """The number after `name` in a file of /proc/PID."""
        return int(Path(f"/proc/{self.pid}/{file}").read_text().split(f"\n{name}:")[1].split()[0])


class SlowSyncProcess(Process):
    """A server whose syncs strace delays. `child` is strace, which exits with the server's status, and `pid` is the server's.

    A preloaded library would not reach a Go program. With a seccomp filter, other system calls do not stop the server.
    """

    def __init__(self, words: Sequence[object], log: Path, env: Mapping[str, str] | None, is_piped: bool, delay_ms: int) -> None:
        if not shutil.which("strace"):
            raise Failure("strace is not installed; it is needed to slow the syncs")
        # strace stops a new thread at every system call until it has made a traced one. Each thread of Rust or Go begins with
        # one of the last two.
        traced = "fsync,fdatasync,set_robust_list,sigaltstack"
        strace = ["strace", "--follow-forks", "--seccomp-bpf", "--output=/dev/null", f"--trace={traced}"]
        strace += [f"--inject=fsync,fdatasync:delay_exit={delay_ms * 1000}"]
        self.pid_file = log.with_suffix(".pid")
        super().__init__([*strace, "sh", "-c", 'echo $$ >"$0" && exec "$@"', self.pid_file, *words], log, env, is_piped)

    def start(self) -> None:
        self.pid_file.write_text("")
        super().start()
        while not (pid := self.pid_file.read_text()) and self.child.poll() is None:
            time.sleep(0.005)
        self.pid = int(pid) if pid else self.child.pid
        # Without seccomp, strace only warns, and then stops the server at every system call.
        if not pid or "strace: " in self.log.read_text(errors="replace"):
            self.kill()
            raise Failure(f"strace cannot slow the syncs:\n{self.log.read_text(errors='replace')[-2000:]}")

    def kill(self) -> None:
        # The server would outlive strace. It may also have ended just before strace does.
        with self.child, contextlib.suppress(OSError):
            if self.child.poll() is None:
                self.earlier_cpu_seconds = self.cpu_seconds()
                os.kill(self.pid, signal.SIGKILL)


class Servers:
    """Processes with a temporary folder. A `with` statement starts and awaits them, and at its end removes both."""

    sync_delay_ms = 0

    def with_slow_syncs(self, delay_ms: int) -> Self:
        """Adds this time to each fsync and fdatasync of the processes, which must not have started yet."""
        self.sync_delay_ms = delay_ms
        return self

    def __enter__(self) -> Self:
        self.temporary = tempfile.TemporaryDirectory(prefix="quorate-bench-")
        self.folder = Path(self.temporary.name)
        self.processes: list[Process] = []
        try:
            self.start()
            self.await_ready()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.kill()
        self.temporary.cleanup()

    def start(self) -> None:
        raise NotImplementedError

    def is_ready(self) -> bool:
        raise NotImplementedError

    def spawn(self, *words: object, env: Mapping[str, str] | None = None, is_piped: bool = False) -> None:
        log, delay_ms = self.folder / f"{len(self.processes)}.log", self.sync_delay_ms
        self.processes.append(SlowSyncProcess(words, log, env, is_piped, delay_ms) if delay_ms else Process(words, log, env, is_piped))

    def check_running(self) -> None:
        for process in self.processes:
            if (status := process.child.poll()) is not None:
                output = process.log.read_text(errors="replace")[-2000:]
                raise Failure(f"`{' '.join(process.words)}` has exited with status {status}:\n{output}")

    def await_ready(self) -> None:
        self.wait_until(self.is_ready, "the servers are not ready", pause_seconds=0.02)

    def wait_until(self, condition: Callable[[], bool], problem: str, pause_seconds: float = 1) -> None:
        """Polls `condition`, which may raise an error of the network while a server starts."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            self.check_running()
            try:
                if condition():
                    return
            except OSError:
                pass
            time.sleep(pause_seconds)
        raise Failure(f"{problem} after {TIMEOUT_SECONDS} s")

    def pids(self) -> str:
        return ",".join(str(process.pid) for process in self.processes)

    def cpu_seconds(self) -> float:
        """The sum over all processes."""
        self.check_running()
        return sum(process.cpu_seconds() for process in self.processes)

    def peak_mib(self) -> float:
        """The highest resident memory of any process since its latest start."""
        self.check_running()
        return max(process.counter("status", "VmHWM") for process in self.processes) / 1024


class Store(Servers):
    """The members of a key-value store. They may still be electing a leader, which `quorate bench` awaits."""

    target: str

    def __init__(self, program: object, count: int) -> None:
        self.program = program
        self.clients = [free_address() for _ in range(count)]
        self.peers = [free_address() for _ in range(count)]
        self.endpoints = ",".join(self.clients)

    def options(self) -> list[str]:
        """The options that point `quorate bench kv` or `quorate bench lock` to these members."""
        return ["--target", self.target, "--endpoints", self.endpoints, "--pids", self.pids()]


class Members(Store):
    target = "quorate"

    def __init__(
        self,
        program: object,
        consensus: str = "raft",
        env: Mapping[str, str] | None = None,
        has_metrics: bool = False,
        has_transactions: bool = False,
        count: int = 3,
        settings: str = "",
    ) -> None:
        """`settings` has further sections of each member's configuration."""
        super().__init__(program, count)
        self.consensus, self.env, self.has_transactions, self.settings = consensus, env, has_transactions, settings
        self.metrics = [free_address() for _ in self.clients] if has_metrics else []

    def start(self) -> None:
        members = "".join(
            f'[members.{number}]\npeer = "{peer}"\nclient = "{client}"\n'
            for number, (peer, client) in enumerate(zip(self.peers, self.clients, strict=True), 1)
        )
        for number in range(1, len(self.clients) + 1):
            config = self.folder / f"{number}.toml"
            own = f'cluster = "bench"\nid = {number}\ndata = "{self.folder}/{number}"\nconsensus = "{self.consensus}"\n'
            if self.metrics:
                own += f'metrics = "{self.metrics[number - 1]}"\n'
            # Release 0.9 refuses this key, so the comparisons with it must not have it.
            if self.has_transactions:
                own += "unreplicated_transactions = true\n"
            config.write_text(own + self.settings + members)
            self.spawn(self.program, "node", "--config", config, env=self.env)
        # Release 0.9 lacks the command, and its members found their cluster by themselves.
        init = [str(self.program), "cluster", "init", "--endpoints", self.endpoints, "--timeout", str(TIMEOUT_SECONDS)]
        founded = subprocess.run(init, capture_output=True, text=True, check=False)
        if founded.returncode and "unrecognized subcommand" not in founded.stderr:
            self.check_running()
            raise Failure(f"the cluster is not founded: {founded.stderr}")

    def is_ready(self) -> bool:
        return all("is ready" in process.log.read_text() for process in self.processes)


class Etcd(Store):
    """etcd with its default settings, which include a sync before every acknowledgement."""

    target = "etcd"

    def __init__(self, program: object, count: int = 3, flags: Sequence[str] = ()) -> None:
        super().__init__(program, count)
        self.flags = flags

    def start(self) -> None:
        cluster = ",".join(f"m{number}=http://{peer}" for number, peer in enumerate(self.peers))
        for number, (peer, client) in enumerate(zip(self.peers, self.clients, strict=True)):
            words = [f"--name=m{number}", f"--data-dir={self.folder}/{number}", f"--initial-cluster={cluster}"]
            words += [f"--listen-client-urls=http://{client}", f"--advertise-client-urls=http://{client}"]
            words += [f"--listen-peer-urls=http://{peer}", f"--initial-advertise-peer-urls=http://{peer}"]
            self.spawn(self.program, *words, "--log-level=error", *self.flags)

    def is_ready(self) -> bool:
        return all(is_listening(client) for client in self.clients)


class Collectors(Servers):
    """One collector, or a cluster with two copies. In `config`, FOLDER stands for the temporary folder."""

    def __init__(self, program: object, nodes: int, config: str = "") -> None:
        self.program, self.nodes, self.config = program, range(nodes), config
        self.grpc, self.http, self.query, self.peers = ([free_address() for _ in self.nodes] for _ in range(4))

    def start(self) -> None:
        (self.folder / "collector.toml").write_text(self.config.replace("FOLDER", str(self.folder)))
        for node in self.nodes:
            self.spawn(*self.command(node))

    def command(self, node: int) -> list[object]:
        words = [self.program, "collector", "--config", self.folder / "collector.toml", "--data", self.folder / str(node)]
        words += ["--grpc", self.grpc[node], "--http", self.http[node], "--query", self.query[node]]
        if len(self.nodes) > 1:
            words += ["--peer", self.peers[node], "--join", self.peers[0]]
        return words

    def get(self, path: str, **parameters: object) -> Any:
        """The first node's answer to a query."""
        return json.loads(fetch(self.query[0], path, **parameters))

    def is_leader(self, node: int) -> bool:
        status = json.loads(fetch(self.query[node], "/api/quorate/cluster"))
        return bool(status["node"] == status["leader"])

    def is_ready(self) -> bool:
        if not all(is_listening(address) for address in self.query):
            return False
        if len(self.nodes) == 1:
            return bool(self.get("/api/services"))
        status = self.get("/api/quorate/cluster")
        return bool(status["settled"]) and len(status["nodes"]) == len(self.nodes)
