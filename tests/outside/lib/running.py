"""Runs the programs of the documents, and does what the documents do with them."""

import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from pathlib import Path

PATIENCE_SECONDS = 300


class Programs:
    """Members of one program, ended when the block is left."""

    def __init__(self, program, directory):
        self.program = program
        self.directory = directory
        self.running = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self.running:
            if process.poll() is None:
                process.kill()
                process.wait()

    def start(self, *arguments):
        process = subprocess.Popen(
            [self.program, *arguments], cwd=self.directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.running.append(process)
        return process


def expect(process, line):
    """Reads what a program prints, up to a line."""
    for printed in process.stdout:
        if printed.strip() == line:
            return
    raise SystemExit(f"failed: a program ended and did not print: {line}")


def ask(process, question):
    process.stdin.write(f"{question}\n")
    process.stdin.flush()


def end(process):
    """Ctrl-D, then the end of the program."""
    process.stdin.close()
    if process.wait(PATIENCE_SECONDS) != 0:
        raise SystemExit(f"failed: a program ended with status {process.returncode}")


def http(process, method, path, answer):
    """A request that is repeated until the service answers, or its process has ended."""
    limit = time.monotonic() + PATIENCE_SECONDS
    while True:
        try:
            request = urllib.request.Request(f"http://localhost:{path}", method=method)
            with urllib.request.urlopen(request, timeout=PATIENCE_SECONDS) as response:
                answered = response.read().decode()
            break
        except (urllib.error.URLError, OSError) as error:
            if process.poll() is not None:
                raise SystemExit(f"failed: {method} {path}: the program ended with status {process.returncode}") from error
            if time.monotonic() > limit:
                raise SystemExit(f"failed: {method} {path}: {error}") from error
            time.sleep(0.1)
    if answered != answer:
        raise SystemExit(f"failed: {method} {path}: {answered}, not {answer}")


def inventory(program, directory):
    with Programs(program, directory) as shop:
        members = [shop.start(number) for number in "123"]
        http(members[0], "POST", "8001/stock/apples/5", '{"InStock":5}')
        http(members[1], "PUT", "8002/orders/17/apples/2", '"Fulfilled"')
        http(members[2], "GET", "8003/stock/apples", '{"InStock":3}')
        for member in members:
            member.send_signal(signal.SIGINT)
        for member in members:
            end(member)


def register(program, directory, *options):
    """The tutorial's story: a write while the third node is down, which is then promoted. Returns what it reads."""
    with Programs(program, directory) as nodes:
        first, second, third = (nodes.start(*options, "node", number) for number in "123")
        for number, node in enumerate((first, second, third), 1):
            expect(node, f"n{number} runs; write N, read, promote")
        end(third)
        ask(first, "write 5")
        if options:
            third = nodes.start(*options, "node", "3")
        expect(first, "written: 5")
        end(first)
        end(second)
        if not options:
            third = nodes.start("node", "3")
        ask(third, "promote")
        ask(third, "read")
        value = next(line for line in third.stdout if line.startswith("value: "))
        end(third)
        return value.strip()


def late(*_):
    raise SystemExit(f"failed: a program did not answer within {PATIENCE_SECONDS} s")


def main(programs):
    signal.signal(signal.SIGALRM, late)
    signal.alarm(PATIENCE_SECONDS)
    with tempfile.TemporaryDirectory() as directory:
        inventory(programs / "inventory", directory)
    for options, expected in ([], "value: 0"), (["--fixed"], "value: 5"):
        with tempfile.TemporaryDirectory() as directory:
            value = register(programs / "primary-backup", directory, *options)
        if value != expected:
            raise SystemExit(f"failed: the tutorial's third node {options} has {value}, not {expected}")


main(Path(sys.argv[1]).resolve())
