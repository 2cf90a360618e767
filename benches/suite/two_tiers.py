"""Two tiers of OpenTelemetry collectors: a load balancer, and two tail samplers that write all traces to files."""

from collections.abc import Iterator
from pathlib import Path

from servers import Process, Servers, free_address, is_listening

from . import ROOT

CONFIGS = ROOT / "benches/otelcol"


class TwoTiers(Servers):
    def __init__(self, program: Path) -> None:
        self.program = program
        self.entry, *self.samplers = (free_address() for _ in range(3))

    def start(self) -> None:
        # The samplers must listen first, or the balancer would begin with a pause between attempts to connect.
        for number, address in enumerate(self.samplers):
            env = {"LISTEN": address, "OUT": str(self.folder / f"{number}.pb")}
            self.spawn(self.program, "--config", CONFIGS / "back.yaml", env=env)
        self.wait_until(lambda: all(map(is_listening, self.samplers)), "the samplers do not listen", pause_seconds=0.02)
        env = {"LISTEN": self.entry, "FIRST": self.samplers[0], "SECOND": self.samplers[1]}
        self.spawn(self.program, "--config", CONFIGS / "front.yaml", env=env)

    def is_ready(self) -> bool:
        return all(map(is_listening, [self.entry, *self.samplers]))

    def victim(self) -> Process:
        return self.processes[0]

    def stored_spans(self) -> int:
        """The number of distinct spans in the files."""
        spans: set[int] = set()
        for file in self.folder.glob("*.pb"):
            for message in messages(file.read_bytes()):
                for resource in fields(message, 1):
                    for scope in fields(resource, 2):
                        spans.update(hash(bytes(span)) for span in fields(scope, 2))
        return len(spans)


def messages(data: bytes) -> Iterator[memoryview]:
    """The messages of a file exporter. One that a kill has cut short is skipped."""
    view, at = memoryview(data), 0
    while at + 5 <= len(data):
        end = at + 4 + int.from_bytes(data[at : at + 4], "big")
        is_followed = end == len(data) or data[end + 4 : end + 5] == b"\x0a"
        if data[at + 4] == 0x0A and is_followed and is_whole(view[at + 4 : end]):
            yield view[at + 4 : end]
            at = end
        else:
            at += 1


def is_whole(message: memoryview) -> bool:
    try:
        return all(list(fields(resource, 2)) for resource in fields(message, 1))
    except (IndexError, ValueError):
        return False


def fields(message: memoryview, number: int) -> Iterator[memoryview]:
    """The fields with this number, in a message whose fields all have a length."""
    at = 0
    while at < len(message):
        tag, length, shift = message[at], 0, 0
        while True:
            at += 1
            length |= (message[at] & 0x7F) << shift
            shift += 7
            if message[at] < 0x80:
                break
        at += 1 + length
        if tag & 7 != 2 or at > len(message):
            raise ValueError("not a message of OTLP")
        if tag >> 3 == number:
            yield message[at - length : at]
