"""
`python -m tests.bench.encryption [TASKS]`: the cost of an encrypted mesh beside the release.

One process serves TASKS small tasks, 5,000 by default, and another then joins as a full reader.
The figures are CPU times, and the size of the founder's database.
"""

import json
import sys
import tempfile
from statistics import median

from tests.bench.progress_reports import this_python
from tests.released.release import LATEST, release_python

ROUNDS = 3
JOINER = """
import sys, time, mesh
began = time.process_time()
with mesh.join(sys.argv[2], home=sys.argv[1], mdns=False, timeout_s=600) as m:
    m.show("/Swarm")
    print(time.process_time() - began)
"""
PROGRAM = """
import json, os, subprocess, sys, time, mesh

folder, tasks, is_encrypted, joiner = sys.argv[1], int(sys.argv[2]), sys.argv[3] == "1", sys.argv[4]
with mesh.init(home=f"{folder}/home", mdns=False) as m:
    swarm = m.create("Swarm", kind="swarm")
    if is_encrypted:
        m.invite(under=m.create("Other", kind="swarm"))
    began = time.process_time()
    for number in range(tasks):
        m.create(f"Task {number}", under=swarm, input=number)
    m.serve(lambda task: task.input, under=swarm, jobs=8, until_empty=True)
    task_ms = 1000 * (time.process_time() - began) / tasks
    command = [sys.executable, "-P", "-c", joiner, f"{folder}/joiner", m.invite()]
    join_s = float(subprocess.check_output(command))
size = os.path.getsize(f"{folder}/home/mesh.db") / tasks
print(json.dumps({"ms for a task": task_ms, "bytes for a task": size, "s for a join": join_s}))
"""
KINDS = {LATEST: (release_python, 0), "plain": (this_python, 0), "encrypted": (this_python, 1)}


def measure(python, is_encrypted, tasks):
    with tempfile.TemporaryDirectory() as folder:
        return json.loads(python("-P", "-c", PROGRAM, folder, tasks, is_encrypted, JOINER))


def main(tasks, rounds=ROUNDS):
    found = {kind: [] for kind in KINDS}
    for number in range(rounds):
        for kind, how in KINDS.items():
            print(f"round {number + 1} of {rounds}: {kind}", file=sys.stderr)
            found[kind].append(measure(*how, tasks))
    for figure in found[LATEST][0]:
        values = {kind: median(it[figure] for it in runs) for kind, runs in found.items()}
        cells = (f"{kind} {it:.1f} ({it / values[LATEST]:.2f}x)" for kind, it in values.items())
        print(f"{figure}: {', '.join(cells)}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:] or [5_000]))
