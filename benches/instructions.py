#!/usr/bin/env python3
"""Counts the instructions of one write on three members, by layer, with callgrind. See benches/README.md."""

import argparse
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from contextlib import ExitStack
from functools import cache
from pathlib import Path

from servers import free_address

# The instructions of a write in `COUNTED_LAYERS`, at 256 callers on x86-64. `--check` fails at 5 % more.
RECORDED = 6900
TOLERANCE = 1.05

# The first match decides. A function without a match is divided among the layers of its callers.
LAYERS = {
    "encode": r"write_entries|EncodedEntries|copy_or_write|write_nested|write_append|Wire.*::encode|postcard::ser|encode_or_split",
    "decode": r"read_with_entries|read_entries|read_append|quorate_raft::wire.*(decode|merge)|postcard::de",
    "snapshots, checksums": r"on_snapshot|Replicated<S>::(save|load|write_checksum)|snapshots::(Snapshots|read_back)|checksums::|compared::",
    "apply, sessions": r"commit_to|Replicated<S>::|core::sm::",
    "outputs, answers": r"Outputs<S>|pacing::|Growth<S>::applied|Pending<R,A>::remove",
    "caller": r"write_until|requests::(anywhere|reminders)|Relay<S>::settle",
    "Raft": r"^<?quorate_raft::|^<?openraft::(core|engine|replication)|theirs::log::LogStore",
    "driver, gate": r"^<?quorate_driver::driver|^<?quorate_machine::(host|gate)",
    "scrub": r"fetch_entries_to|quorate_storage::(damage|frame::decode)",
    "record log": r"quorate_storage::writer|Engine<F,P>::write|LogBatch::add_entries|theirs::log::write",
    "transport": r"^<?(quorate_transport|h2|hyper|tonic)::",
    "scheduler, other": r"Context::run_task|Harness<T,S>::poll",
}
# The cost of the other layers depends on the size of the batches, and so on timing.
COUNTED_LAYERS = ("caller", "outputs, answers", "driver, gate", "Raft", "encode", "decode", "apply, sessions")
OTHER_LAYERS = ("record log", "transport", "snapshots, checksums", "scheduler, other")

TIMEOUT_SECONDS = 600

Shares = dict[str, float]


@cache
def own_layer(function: str) -> str | None:
    if function.startswith("core::ptr::drop_in_place"):
        return None
    return next((layer for layer, pattern in LAYERS.items() if re.search(pattern, function)), None)


class Profile:
    """One file of callgrind."""

    def __init__(self, path: Path) -> None:
        self.costs: Counter[str] = Counter()
        self.callers: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.known_shares: dict[str, Shares] = {}
        names: dict[str, str] = {}
        function, callee, is_call = "", "", False
        for line in path.read_text().splitlines():
            if line.startswith("calls="):
                is_call = True
            elif found := re.match(r"(c?fn)=\((\d+)\) ?(.*)", line):
                callee = names.setdefault(found[2], found[3])
                function = callee if found[1] == "fn" else function
            elif re.match(r"[-+*\d]", line):
                (self.callers[callee] if is_call else self.costs)[function] += int([*line.split(), "0"][1])
                is_call = False

    def shares(self, function: str) -> Shares:
        """The layers to which the instructions of `function` belong."""
        if layer := own_layer(function):
            return {layer: 1}
        if function not in self.known_shares:
            self.known_shares[function] = {}  # ends a recursion
            sums: Shares = defaultdict(float)
            for caller, cost in self.callers[function].items():
                for layer, share in self.shares(caller).items():
                    sums[layer] += share * cost
            total = sum(sums.values())
            self.known_shares[function] = {layer: it / total for layer, it in sums.items()} if total else {"scheduler, other": 1}
        return self.known_shares[function]


def stop(child: subprocess.Popen[bytes]) -> None:
    child.send_signal(signal.SIGKILL)
    child.wait()


def run_members(program: Path, system: str, callers: int, marks: tuple[int, int], folder: Path) -> None:
    """Runs three members until each has applied `marks[1]` commands. The second profile of each covers the writes between the marks."""
    # rustix finds the vDSO with prctl(PR_GET_AUXV), which crashes under valgrind 3.19. With another number it reads /proc/self/auxv.
    copy = folder / "program"
    copy.write_bytes(program.read_bytes().replace(b"\xbfVXUA", b"\xbfVXUB"))
    copy.chmod(0o755)
    environment = {
        **os.environ,
        "MARKS": f"{marks[0]},{marks[1]}",
        "SLOW": "30",
        # callgrind counts `rep movsb` once for each byte, which would make copies a quarter of all instructions.
        "GLIBC_TUNABLES": "glibc.cpu.x86_rep_movsb_threshold=100000000:glibc.cpu.x86_rep_stosb_threshold=100000000",
    }
    ports = ",".join(free_address().split(":")[1] for _ in range(3))
    with ExitStack() as running:
        children = {}
        for member in (3, 2, 1):
            if member == 1 and system == "openraft":
                time.sleep(8)  # member 1 founds the cluster, so the others should listen by then
            callgrind = ["valgrind", "-q", "--tool=callgrind", "--read-inline-info=no", "--dump-before=*bench_mark*"]
            arguments = [system, "1", str(callers), "3600", str(member), str(folder / f"data{member}"), ports]
            log = folder / f"{member}.log"
            command = [*callgrind, f"--callgrind-out-file={folder}/{member}.out", str(copy), *arguments]
            children[log] = subprocess.Popen(command, env=environment, stdout=running.enter_context(log.open("w")))
            running.callback(stop, children[log])
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while any(log.read_text().count("mark") < 2 for log in children):
            if time.monotonic() > deadline or any(child.poll() is not None for child in children.values()):
                sys.exit("a member has not reached its second mark")
            time.sleep(0.1)


def count(program: Path, system: str, callers: int, folder: Path) -> Shares:
    # Each caller first opens a session, and the first snapshot follows after 26 214 entries.
    marks = (256, 768) if callers < 16 else (1024, 7168) if callers <= 256 else (8192, 20480)
    run_members(program, system, callers, marks, folder)
    layers: Shares = defaultdict(float)
    for path in folder.glob("*.out.2"):
        profile = Profile(path)
        for function, cost in profile.costs.most_common():
            for layer, share in profile.shares(function).items():
                layers[layer] += cost * share / (marks[1] - marks[0])
    return layers


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="benches/openraft, built with `--profile counted`")
    parser.add_argument("--system", choices=("quorate", "openraft"), default="quorate")
    parser.add_argument("--callers", type=int, default=256)
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="a new folder for callgrind's profiles")
    parser.add_argument("--check", action="store_true", help="fail at 5 %% above the recorded count")
    options = parser.parse_args()
    if options.check and (options.system, options.callers) != ("quorate", 256):
        parser.error("the recorded count is that of quorate with 256 callers")
    with tempfile.TemporaryDirectory() as temporary:
        if options.keep:
            options.keep.mkdir()
        layers = count(options.program, options.system, options.callers, options.keep or Path(temporary))
    counted = sum(layers[name] for name in COUNTED_LAYERS)
    rows = [(name, layers[name]) for name in COUNTED_LAYERS] + [("these seven", counted)]
    rows += [(name, layers[name]) for name in OTHER_LAYERS] + [("total", counted + sum(layers[name] for name in OTHER_LAYERS))]
    for name, instructions in rows:
        print(f"{name:22}{instructions:10.0f}")
    if options.check and not all(layers[name] for name in COUNTED_LAYERS):
        sys.exit("a layer has no instructions: update its pattern in `LAYERS`")
    if options.check and counted > RECORDED * TOLERANCE:
        sys.exit(f"a write takes {counted:.0f} instructions, more than 5 % above the recorded {RECORDED}")


if __name__ == "__main__":
    main()
