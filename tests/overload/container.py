"""A collector process with limited memory, CPU and disk."""

import contextlib
import socket
import subprocess
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")
PERIOD_US = 100_000


@contextlib.contextmanager
def disk(directory, size_bytes):
    """An ext4 file system in a file; yields its mount point."""
    image, mounted = directory / "disk.img", directory / "disk"
    with image.open("wb") as file:
        file.truncate(size_bytes)
    mounted.mkdir()
    subprocess.run(["mkfs.ext4", "-q", image], check=True)
    # Direct I/O: otherwise every page is cached twice.
    attach = ["losetup", "--find", "--show", "--direct-io=on", image]
    device = subprocess.check_output(attach, text=True).strip()
    with contextlib.ExitStack() as undo:
        undo.callback(subprocess.run, ["losetup", "--detach", device], check=True)
        subprocess.run(["mount", device, mounted], check=True)
        undo.callback(subprocess.run, ["umount", mounted], check=True)
        yield mounted


def own_group(controller):
    """The directory of this process's control group, in version 1."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controller in controllers.split(","):
            return CGROUPS / controller / path.lstrip("/")
    raise SystemExit(f"no control group with the controller {controller}")


@contextlib.contextmanager
def control_groups(name, memory_bytes, cores):
    """New control groups with these limits; yields their directories."""
    quota_us = int(cores * PERIOD_US)
    if (CGROUPS / "cgroup.controllers").exists():
        limits = {CGROUPS / name: {"memory.max": memory_bytes, "memory.swap.max": 0, "cpu.max": quota_us}}
    else:
        limits = {
            own_group("memory") / name: {"memory.limit_in_bytes": memory_bytes, "memory.swappiness": 0},
            own_group("cpu") / name: {"cpu.cfs_quota_us": quota_us},
        }
    with contextlib.ExitStack() as undo:
        for group, files in limits.items():
            group.mkdir()
            undo.callback(group.rmdir)
            for file, value in files.items():
                (group / file).write_text(str(value))
        yield list(limits)


def free_ports(count):
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [server.getsockname()[1] for server in servers]


class Collector:
    """A collector with the default configuration."""

    def __init__(self, binary, data, groups, log, options=()):
        self.binary, self.data, self.groups, self.log = binary, data, groups, log
        self.options = options
        self.process = None
        self.http = self.query = 0
        self.peak_mib = 0

    def start(self):
        # New ports: another program may have taken the old ones.
        grpc, http, query = free_ports(3)
        self.http, self.query = http, query
        command = [self.binary, "collector", "--data", self.data, *self.options]
        for option, port in ("--grpc", grpc), ("--http", http), ("--query", query):
            command += [option, f"127.0.0.1:{port}"]
        # The shell waits until it is in the groups, because the collector reads its limit at the start.
        gated = ["sh", "-c", 'read -r _ && exec "$@"', "sh", *command]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(gated, stdin=subprocess.PIPE, stdout=log, stderr=log)
        for group in self.groups:
            (group / "cgroup.procs").write_text(str(self.process.pid))
        with self.process.stdin as gate:
            gate.write(b"\n")

    def check(self):
        """Records the peak of resident memory. Fails if the process has ended."""
        if self.process.poll() is not None:
            raise SystemExit(f"FAILED: the collector ended with status {self.process.returncode}")
        for line in Path(f"/proc/{self.process.pid}/status").read_text().splitlines():
            if line.startswith("VmHWM:"):
                self.peak_mib = max(self.peak_mib, int(line.split()[1]) >> 10)

    def kill(self):
        self.process.kill()
        self.process.wait()
