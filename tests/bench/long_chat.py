"""
One chat whose messages come from two machines, with a restart every 20 messages, and prunings.

Each sender waits until the handler has read its last message, so most messages wake the task. The
handler notes what it reads. Expected: the last fifth costs what the first did.

    python -m tests.bench.long_chat [MESSAGES]
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple, TextIO

import mesh
from tests.bench.capacity.nodes import Node, linked
from tests.bench.measure import cpu_s, rss_bytes

PART_MESSAGES = 20
STRETCHES = 5
#: Each stretch has this many prunings, of what is older than `_HORIZON`.
_PRUNINGS = 2
_HORIZON = "10s"
_SENDERS = ("a", "b")
_TEXT = "x" * 200


class Stretch(NamedTuple):
    """The CPU time that a fifth of the messages has taken, and the nodes' memory after it."""

    cpu_s: dict[str, float]
    rss_bytes: dict[str, int]


def _reply(sender: str, number: int) -> str:
    print(sender, number, flush=True)
    return _TEXT


def chat(task: mesh.BlockingTask) -> int:
    count = task.input
    for _ in range(PART_MESSAGES):
        message = task.receive(name="message")
        if message is None:
            return int(count)
        task.step(f"reply {count}", _reply, message["sender"], message["number"])
        count += 1
    task.restart(count)
    raise AssertionError("a restart does not return")


def _exchange(nodes: list[Node], task: str, number: int, replies: TextIO) -> None:
    """Send one message from each machine, and check that the handler reads exactly those."""
    for sender, node in zip(_SENDERS, nodes, strict=True):
        value = json.dumps({"sender": sender, "number": number, "text": _TEXT})
        node.ask("send", node=task, value=value, key=f"{sender} {number}")
    read = sorted(replies.readline().strip() for _ in _SENDERS)
    assert read == [f"{sender} {number}" for sender in _SENDERS], (number, read)


def run(messages: int, folder: Path) -> list[Stretch]:
    rounds = messages // (STRETCHES * len(_SENDERS))
    with linked(folder, len(_SENDERS)) as nodes, ExitStack() as stack:
        m = stack.enter_context(mesh.connect(home=nodes[0].home))
        task = m.create("Chat", under=m.create("Chats", kind="swarm"), input=0)
        nodes[0].run("sync", "--wait")
        command = [sys.executable, "-m", "tests.bench.long_chat", "serve", str(nodes[0].home)]
        worker = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        stack.callback(worker.terminate)
        assert worker.stdout is not None
        worker.stdout.readline()
        pids = {"node": nodes[0].pid, "other node": nodes[1].pid, "worker": worker.pid}
        stretches = []
        for first in range(0, STRETCHES * rounds, rounds):
            before_s = {name: cpu_s(pid) for name, pid in pids.items()}
            for done in range(1, rounds + 1):
                _exchange(nodes, task.id, first + done, worker.stdout)
                if done % (rounds // _PRUNINGS) == 0:
                    m.ask("prune", older_than=_HORIZON, yes=True)
            used_s = {name: cpu_s(pid) - before_s[name] for name, pid in pids.items()}
            stretches.append(Stretch(used_s, {name: rss_bytes(pid) for name, pid in pids.items()}))
            print(_line(stretches[-1], rounds * len(_SENDERS)), flush=True)
        m.send(task, None)
        assert m.result(task, timeout_s=60) == STRETCHES * rounds * len(_SENDERS)
        assert m.show(task)["flags"] == []
    return stretches


def _line(stretch: Stretch, messages: int) -> str:
    return "; ".join(
        f"{name} {1_000 * used_s / messages:.1f} ms, {stretch.rss_bytes[name] / 1e6:.0f} MB"
        for name, used_s in stretch.cpu_s.items()
    )


def main(messages: int) -> None:
    print("CPU time per message, and memory, in each fifth:")
    with tempfile.TemporaryDirectory() as folder:
        first, *_, last = run(messages, Path(folder))
    cpu = sum(last.cpu_s.values()) / sum(first.cpu_s.values())
    memory = last.rss_bytes["node"] / first.rss_bytes["node"]
    print(f"the last against the first: {cpu:.2f} of the CPU time, {memory:.2f} of the memory")


if __name__ == "__main__":
    if sys.argv[1:2] == ["serve"]:
        with mesh.connect(home=sys.argv[2]) as session:
            print("serving", flush=True)
            session.serve(chat, under="/Chats", replay=True)
    else:
        main(int(sys.argv[1]) if sys.argv[1:] else 5_000)
