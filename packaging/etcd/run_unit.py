#!/usr/bin/env python3
"""Runs quorate-etcd.service from the package's files below ROOT, in place of systemd: `run_unit.py ROOT`.

The server gets the unit's command, environment, directories and umask, and its user if ROOT has one. It does not get the
unit's sandbox. It must notify, serve over TCP and a Unix socket, stop with status 0, and keep a key across a restart.
"""

import contextlib
import http.client
import json
import os
import socket
import subprocess
import sys
from pathlib import Path

TIMEOUT_SECONDS = 60


def assignments(file):
    """Returns the NAME=VALUE lines of a unit or an environment file."""
    lines = file.read_text().splitlines()
    return dict(line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))


def expect(condition, failure):
    if not condition:
        sys.exit(f"run_unit.py: {failure}")


def free_ports(count):
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [listener.getsockname()[1] for listener in listeners]


def post(family, address, path, body):
    """Calls the JSON gateway."""
    with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(family)
        connection.sock.settimeout(TIMEOUT_SECONDS)
        connection.sock.connect(address)
        connection.request("POST", path, json.dumps(body))
        response = connection.getresponse()
        text = response.read()
    expect(response.status == 200, f"{path} failed: {response.status} {text}")
    return json.loads(text)


class Service:
    def __init__(self, root):
        self.root = root
        self.unit = assignments(root / "usr/lib/systemd/system/quorate-etcd.service")
        expect(self.unit["Type"] == "notify", "the unit does not wait for the notification")
        self.account = {}
        if (root / "etc/passwd").exists():
            users = (line.split(":") for line in (root / "etc/passwd").read_text().splitlines())
            user = next(fields for fields in users if fields[0] == self.unit["User"])
            self.account = {"user": int(user[2]), "group": int(user[3]), "extra_groups": []}
        self.state = root / "var/lib" / self.unit["StateDirectory"]
        self.runtime = root / "run" / self.unit["RuntimeDirectory"]
        for directory in (self.state, self.runtime):
            directory.mkdir(parents=True, mode=0o700)
            os.chown(directory, self.account.get("user", -1), self.account.get("group", -1))

    def expanded(self, setting):
        return self.unit[setting].replace("%S", str(self.root / "var/lib"))

    @contextlib.contextmanager
    def running(self, settings):
        """Starts the server with further variables and waits for READY=1. Stops it with SIGTERM afterwards."""
        environment = dict(word.split("=", 1) for word in self.expanded("Environment").split())
        environment |= assignments(self.root / self.unit["EnvironmentFile"].lstrip("/"))
        notify = self.root / "run/notify"
        notify.unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifications:
            notifications.bind(str(notify))
            notifications.settimeout(TIMEOUT_SECONDS)
            notify.chmod(0o666)
            server = subprocess.Popen(
                self.unit["ExecStart"].split(),
                env=environment | settings | {"PATH": str(self.root / "usr/bin"), "NOTIFY_SOCKET": str(notify)},
                cwd=self.expanded("WorkingDirectory"),
                umask=int(self.unit["UMask"], 8),
                **self.account,
            )
            try:
                expect(b"READY=1" in notifications.recv(4096).splitlines(), "the notification is not READY=1")
                yield
                server.terminate()
                expect(server.wait(TIMEOUT_SECONDS) == 0, f"SIGTERM ended the server with status {server.returncode}")
            finally:
                server.kill()
                server.wait()


def main(root):
    os.umask(0o022)
    service = Service(Path(root).resolve())
    client_port, peer_port = free_ports(2)
    client_socket = str(service.runtime / "client.sock")
    settings = {
        "ETCD_LISTEN_CLIENT_URLS": f"http://127.0.0.1:{client_port},unix://{client_socket}",
        "ETCD_LISTEN_PEER_URLS": f"http://127.0.0.1:{peer_port}",
        "ETCD_LOG_LEVEL": "warn",
    }
    key, value = "a2V5", "dmFsdWU="  # The gateway takes base64.
    with service.running(settings):
        post(socket.AF_INET, ("127.0.0.1", client_port), "/v3/kv/put", {"key": key, "value": value})
    expect(os.listdir(service.state) == ["data"], f"the data is not in {service.state}/data")
    with service.running(settings):
        found = post(socket.AF_UNIX, client_socket, "/v3/kv/range", {"key": key})
        expect([pair["value"] for pair in found.get("kvs", [])] == [value], "the restart lost a key")


if __name__ == "__main__":
    expect(len(sys.argv) == 2, "usage: run_unit.py ROOT")
    main(sys.argv[1])
