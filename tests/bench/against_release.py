"""
`python -m tests.bench.against_release [TASKS]`: claims and command start-up beside the release.

Both versions get a copy of one home with TASKS open tasks, 100,000 by default, and are measured in
turns. Figures are CPU time, which other load disturbs less than wall time. Expected: O(1).
"""

import os
import resource
import shutil
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

import mesh
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.released.release import LATEST, ReleasedMachine, release_python

ROUNDS = 7
CLAIMS = 200
COMMANDS = (("--help",), ("status",), ("ready", "--limit", "1"))
FILL = """
import sys, trio, mesh
from capability.ids import CLASS_SHARED, worknode_id
from mesh.core.writes import Create, SetRegister

async def fill(home, count):
    async with mesh.open_node(home, listen=(), mdns=False) as node:
        root = node.replica.store.root
        for first in range(0, count, 50):
            writes = []
            for number in range(first, first + 50):
                task = worknode_id(root, CLASS_SHARED, b"%d" % number)
                writes.append(Create(root, "task", shared_key=b"%d" % number))
                writes.append(SetRegister(task, 0, "title", f"Task {number}"))
                writes.append(SetRegister(task, 0, "priority", number % 5))
            await node.submit(writes)

trio.run(fill, sys.argv[1], int(sys.argv[2]))
"""


def node_cpu_s(machine):
    fields = Path(f"/proc/{machine.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def wait_until_idle(machine):
    before_s = -1.0
    while (now_s := node_cpu_s(machine)) - before_s > 0.1:
        before_s = now_s
        time.sleep(2)


def claim_ms(machine):
    with mesh.connect(home=machine.home, session="bench") as session:
        before_s = node_cpu_s(machine)
        for _ in range(CLAIMS):
            assert session.ask("ready", claim=True)
        return 1_000 * (node_cpu_s(machine) - before_s) / CLAIMS


def command_ms(machine, words):
    def children_s():
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime

    before_s = children_s()
    assert machine.run(*words).returncode == 0
    return 1_000 * (children_s() - before_s)


def main(tasks):
    with tempfile.TemporaryDirectory() as folder:
        old, new = ReleasedMachine(Path(folder, "old")), Machine(Path(folder, "new"))
        old.ok("init")
        release_python("-c", FILL, old.home, tasks)
        shutil.copytree(old.home, new.home)
        measures = {"node CPU per `ready --claim`": claim_ms}
        for words in COMMANDS:
            measures[f"mesh {' '.join(words)}"] = lambda one, words=words: command_ms(one, words)
        try:
            for machine in (old, new):
                machine.ok("up", *LOOPBACK_ONLY)
                wait_until_idle(machine)
            for name, measure in measures.items():
                rounds = [(measure(old), measure(new)) for _ in range(ROUNDS)]
                before, now = map(median, zip(*rounds, strict=True))
                print(f"{name}: {LATEST} {before:.2f} ms, now {now:.2f} ms ({now / before:.2f}x)")
        finally:
            old.end()
            new.end()


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 100_000)
