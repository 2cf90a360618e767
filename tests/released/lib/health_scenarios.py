"""The scenarios of damaged members and of findings, like those of scenarios.py."""

from __future__ import annotations

import signal
import subprocess
from pathlib import Path

import spans
from processes import PATIENCE, Broken, Cluster, Processes, last, wait_for
from run import Participant
from scenarios import (
    AFTERWARDS,
    COLLECTOR,
    MEMBER,
    MEMBERS,
    WRITES,
    counted,
    delivered_everywhere,
    do,
    founded,
    leader,
    sealed,
    spread,
    start_collector,
    stopped,
)

# A key, a register and a message whose records are found in the log by their values.
MARKED = """
quorate kv put {name}/key damaged-in-{name}
quorate paxos propose {name}/register damaged-in-{name}
quorate broadcast --endpoints $CLIENT1 send --as anna damaged-in-{name}
"""
EVERYWHERE = "for member in $CLIENT1 $CLIENT2 $CLIENT3; do quorate kv get --any-member --endpoints $member {key}; done"


def started(processes: Processes, directory: Path, port: int) -> Cluster:
    more = 'metrics = "127.0.0.1:{metrics}{id}"\nscrub_bytes_per_second = "1 MiB"\n'
    for member in (1, 2, 3):
        (directory / f"n{member}.toml").write_text((MEMBER + more + MEMBERS).format(id=member, port=port, metrics=port + 1))
    running = Cluster(processes, directory, keep_ports=True)
    running.start()
    leader(running)
    return running


def damage(directory: Path, member: int, text: str) -> None:
    """Flips one bit in each copy of a text in the log of a stopped member."""
    found, wrong = text.encode(), bytes([ord(text[0]) ^ 1]) + text[1:].encode()
    files = [path for path in directory.glob(f"data/{member}/segments/*.raftlog") if found in path.read_bytes()]
    if not files:
        raise Broken(f"the log of member {member} does not contain {text}")
    for path in files:
        path.write_bytes(path.read_bytes().replace(found, wrong))


def launch(running: Cluster, member: int) -> subprocess.Popen:
    """Starts a member that will not become ready."""
    log = running.directory / f"{next(running.processes.logs)}.log"
    with log.open("w") as output:
        process = running.processes.spawn(["quorate", "node", "--config", f"n{member}.toml"], cwd=running.directory,
                                          env=running.processes.environment, stdout=output, stderr=output)
    process.log = log
    return process


def repaired(processes: Processes, directory: Path) -> dict[str, str]:
    """Member 2 has repaired three groups from the others. Member 3 has salvaged its log, and was killed while it waited for them."""
    running = started(processes, directory, 2140)
    do(running, MARKED.format(name="second") + MARKED.format(name="third") + WRITES + EVERYWHERE.format(key="photo"))
    delivered_everywhere(running)
    running.stop(2)
    damage(directory, 2, "damaged-in-second")
    running.start(2)
    do(running, "quorate cluster status --json --endpoints $CLIENT2 | grep damage_repaired")
    do(running, AFTERWARDS + EVERYWHERE.format(key="afterwards"))
    names = stopped(running, {})
    damage(directory, 3, "damaged-in-third")
    waiting = launch(running, 3)
    wait_for("member 3 waits for the others", lambda: "their repair needs member" in waiting.log.read_text())
    processes.kill(waiting)
    return names


def beyond_repair(processes: Processes, directory: Path) -> dict[str, str]:
    """All members have lost the same entry, and each has lost another one. They have fetched each other's remains, and have exited."""
    running = started(processes, directory, 2142)
    for key in ("before", "by-1", "by-2", "by-3", "by-all", "after"):
        # Entries that are written together are lost together.
        do(running, f"quorate kv put {key} lost-{key}; " + EVERYWHERE.format(key=key))
    running.stop()
    for member in running.clients:
        damage(directory, member, f"lost-by-{member}")
        damage(directory, member, "lost-by-all")
    for process in [launch(running, member) for member in running.clients]:
        if process.wait(PATIENCE) != 4:
            raise Broken(f"a member that cannot be repaired ended with {process.returncode}: {last(process.log)}")
    return {}


# The keys of release 0.5. Nothing listens at the destination of the logs.
ONE_TENANT = """
[tenant]
id = "blue"

[relay.logs]
endpoint = "http://127.0.0.1:{port}4"
protocol = "http"
gzip = true
headers = {{ x-source = "released" }}
timeout = "5s"
"""


def tenant(processes: Processes, directory: Path) -> dict[str, str]:
    """A collector for one tenant that passes logs on, with one trace."""
    running = start_collector(processes, directory, COLLECTOR + ONE_TENANT, port=2144, deadline="1h")
    spans.send_all(running.http, spans.whole(1))
    sealed(running, [1])
    running.stop()
    return {"WHOLE": spans.trace_id(1)}


def collectors_degraded(processes: Processes, directory: Path) -> dict:
    """Three nodes that were stopped in good order. A check starts only two of them."""
    running = founded(processes, directory, 219, 3)
    spread(running, [spans.whole(trace) for trace in range(1, 11)])
    sealed(running, range(1, 11))
    for node in (3, 2, 1):
        running.stop(node)
    return counted(range(1, 11))


def copy_running(running: Cluster, member: int, name: str) -> None:
    """Copies a member's directory to `data/NAME`, like a snapshot of its volume."""
    running.members[member].send_signal(signal.SIGSTOP)
    wait_for("all threads are paused", lambda: all(
        "T (stopped)" in path.read_text() for path in Path(f"/proc/{running.members[member].pid}/task").glob("*/status")))
    do(running, f"cp -r --sparse=always data/{member} data/{name}")
    running.members[member].send_signal(signal.SIGCONT)


def starts(processes: Processes, directory: Path) -> dict[str, str]:
    """Member 3 has raised the number of its start without a restart. Of two copies from before that, one was refused already."""
    running = started(processes, directory, 2149)
    do(running, "quorate kv put before yes; " + EVERYWHERE.format(key="before"))
    for name in ("older", "refused"):
        copy_running(running, 3, name)
    # A member raises its number at most every five seconds, and only after a peer has confirmed the present one.
    do(running, "for i in $(seq 17); do quorate kv put after $i; sleep 1; done; " + EVERYWHERE.format(key="after"))
    running.stop(3)
    do(running, "sed 's|data/3|data/refused|' n3.toml >refused; timeout 60 quorate node --config refused || [ $? = 4 ]")
    running.stop()
    return {}


def rehearsal(processes: Processes, directory: Path) -> dict[str, str]:
    """Copies of three members that were marked as a rehearsal, and their originals. Copy 3 has not met the other copies yet."""
    running = started(processes, directory, 2145)
    do(running, "quorate kv put before yes; " + EVERYWHERE.format(key="before"))
    running.stop()
    do(running, """
        for i in 1 2 3; do cp -r --sparse=always data/$i data/original-$i; echo rehearsal >data/$i/accept-older-copy; done
        sed -i 's/:2145/:2147/' n?.toml
    """)
    copies = Cluster(processes, directory, keep_ports=True)
    copies.start(3)
    copies.stop()
    copies.start(1, 2)
    do(copies, "quorate kv put rehearsed yes --timeout 120 --endpoints $CLIENT1,$CLIENT2")
    copies.stop()
    return {}


# The first saga's compensation is postponed by more than an hour, and so is overdue at once. The second has a step that is postponed.
POSTPONED = r"""
step='[[step]]\ndo = "%s"\nundo = "%s"\n'
printf "$step" $PARTICIPANT/{do,later,refuse,undo} >overdue
printf "$step" $PARTICIPANT/{do,undo,later,undo} >stuck
quorate saga run stuck stuck || [ $? = 3 ]
quorate saga run overdue overdue --ttl 3 >said 2>&1 &
until quorate saga list | grep 'overdue and still retried'; do kill -0 $!; sleep 0.2; done
kill $!
"""


def overdue(processes: Processes, directory: Path) -> dict[str, str]:
    """A saga with an overdue compensation, and a stuck one. Their steps contain the participant's address, so it keeps its port."""
    running = started(processes, directory, 2145)
    names = {"PARTICIPANT": "http://127.0.0.1:21457"}
    running.variables |= names
    with Participant(names["PARTICIPANT"], directory / "requests"):
        do(running, POSTPONED)
    running.stop()
    return names


# The second step is postponed by less than the hour after which a saga is stuck.
WAITING = r"""
printf '[[step]]\ndo = "%s"\nundo = "%s"\n' $PARTICIPANT/{do,undo,soon,undo} >order
quorate saga run waiting order --ttl 3 >said 2>&1 &
until quorate saga --json list | grep '"until"'; do kill -0 $!; sleep 0.2; done
kill $!
"""


def waiting(processes: Processes, directory: Path) -> dict[str, str]:
    """A saga that waits to retry a step, and whose client has ended."""
    running = started(processes, directory, 2145)
    names = {"PARTICIPANT": "http://127.0.0.1:21458"}
    running.variables |= names
    with Participant(names["PARTICIPANT"], directory / "requests"):
        do(running, WAITING)
    running.stop()
    return names


def second_cluster(processes: Processes, directory: Path) -> dict[str, str]:
    """Member 1 has founded a cluster of one without its volume, and has stopped after a call from its earlier cluster."""
    running = started(processes, directory, 2145)
    do(running, "quorate kv put earlier yes; " + EVERYWHERE.format(key="earlier"))
    running.stop()
    do(running, r"mv data/1 data/volume; cp n1.toml data/earlier.toml; sed -i '/^\[members.2]/,$d' n1.toml")
    running.start(1)
    do(running, "quorate kv put second yes --timeout 120 --endpoints $CLIENT1")
    caller = launch(running, 2)
    wait_for("the founder notes the call", (directory / "data/1/second-cluster").exists)
    running.stop()
    processes.kill(caller)
    do(running, "mv data/earlier.toml n1.toml")
    return {}


def moved(processes: Processes, directory: Path) -> dict[str, str]:
    """Three members that were recovered at new addresses."""
    running = started(processes, directory, 2145)
    do(running, "quorate kv put before yes; " + EVERYWHERE.format(key="before"))
    running.stop()
    do(running, "touch data/{1,2,3}/accept-older-copy; sed -i 's/:2145/:2147/' n?.toml")
    recovered = Cluster(processes, directory, keep_ports=True)
    recovered.start()
    do(recovered, "quorate kv put after yes --timeout 120; " + EVERYWHERE.format(key="after"))
    recovered.stop()
    return {}


ALL = (repaired, beyond_repair, tenant, collectors_degraded, starts, rehearsal, overdue, waiting, second_cluster, moved)
