"""Describes the machine, and detects load on it that does not belong to the measurement."""

import os
import re
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from servers import Failure, run

# The share of all cores that other programs may use.
FOREIGN_MAX = 0.05
# The share that a hypervisor may withhold. A load with many syncs and wake-ups causes a few percent by itself.
STOLEN_MAX = 0.10
IDLE_SECONDS = 3
# The machine may still be writing the output of a build.
IDLE_ATTEMPTS = 20
PF_KTHREAD = 0x0020_0000


class Busy(Exception):
    """Other load makes measurements impossible."""


@dataclass(frozen=True)
class Ticks:
    """CPU time since the boot, in clock ticks of all cores together."""

    total: int
    busy: int
    stolen: int
    foreign: int

    @classmethod
    def parse(cls, stat: str, processes: Mapping[int, str], own_pid: int) -> Self:
        """`stat` is the text of /proc/stat, and `processes` has that of each /proc/PID/stat."""
        user, nice, system, idle, io_wait, irq, soft_irq, stolen = map(int, stat.split()[1:9])
        busy = user + nice + system + irq + soft_irq
        return cls(busy + idle + io_wait + stolen, busy, stolen, foreign_ticks(processes, own_pid))

    @classmethod
    def read(cls) -> Self:
        processes = {}
        for pid in filter(str.isdigit, os.listdir("/proc")):
            try:
                processes[int(pid)] = Path(f"/proc/{pid}/stat").read_text(errors="replace")
            except OSError:
                continue  # The process has just ended.
        return cls.parse(Path("/proc/stat").read_text(), processes, os.getpid())

    def shares_since(self, before: Self) -> dict[str, float]:
        # An interval of a few ticks would turn a single tick into a large share.
        total = max(self.total - before.total, 100)
        return {name: (getattr(self, name) - getattr(before, name)) / total for name in ("busy", "stolen", "foreign")}


def foreign_ticks(processes: Mapping[int, str], own_pid: int) -> int:
    """The CPU time of all processes that do not descend from `own_pid`, including that of their ended children.

    Threads of the kernel are left out, because they do the disk and network work of the measured servers.
    """
    # The fields begin with the third of proc_pid_stat(5). The name before them may contain any character.
    fields = {pid: text.rpartition(")")[2].split() for pid, text in processes.items()}

    def is_own(pid: int) -> bool:
        while pid != own_pid and pid in fields:
            pid = int(fields[pid][1])
        return pid == own_pid

    foreign = [one for pid, one in fields.items() if not is_own(pid) and not int(one[6]) & PF_KTHREAD]
    return sum(int(ticks) for one in foreign for ticks in one[11:15])


def is_disturbed(shares: Mapping[str, float]) -> bool:
    return shares["foreign"] > FOREIGN_MAX or shares["stolen"] > STOLEN_MAX


def is_idle(shares: Mapping[str, float]) -> bool:
    """Unlike `is_disturbed`, this also notices the processes of other containers."""
    return shares["busy"] + shares["stolen"] <= FOREIGN_MAX


def await_idle() -> None:
    for attempt in range(IDLE_ATTEMPTS):
        before = Ticks.read()
        time.sleep(IDLE_SECONDS)
        shares = Ticks.read().shares_since(before)
        if is_idle(shares):
            return
        if attempt == 0:
            print(f"waiting up to {IDLE_ATTEMPTS * IDLE_SECONDS} s for the machine to become idle", flush=True)
    raise Busy(f"the machine is busy: {shares['busy']:.0%} of its CPU time is used, and {shares['stolen']:.0%} is stolen")


def file_system(folder: Path) -> str:
    name = run("findmnt", "--noheadings", "--output", "FSTYPE", "--target", folder).split()[-1]
    if name in ("tmpfs", "ramfs"):
        raise Failure(f"{folder} is on {name}, where a sync costs nothing; choose a folder on a disk with --data")
    return f"{name} {ext4_journal(folder)}" if name == "ext4" else name


def ext4_journal(folder: Path, sysfs: Path = Path("/sys")) -> str:
    """With a journal, the sync of a file that has grown also needs a journal commit."""
    number = folder.stat().st_dev
    device = (sysfs / f"dev/block/{os.major(number)}:{os.minor(number)}").resolve().name
    try:
        task = (sysfs / "fs/ext4" / device / "journal_task").read_text().strip()
    except OSError:
        return "with or without a journal (/sys does not say)"
    return "without a journal" if task == "<none>" else "with a journal"


def describe(data: Path) -> dict[str, str]:
    if not data.is_dir():
        raise Failure(f"{data} is not a folder")
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return {
        "processor": model[1] if model else os.uname().machine,
        "cores": str(len(os.sched_getaffinity(0))),
        "file system": file_system(data),
    }
