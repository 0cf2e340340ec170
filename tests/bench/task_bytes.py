"""
`python -m tests.bench.task_bytes`: a task's log bytes and CPU time, beside the last release.

Each version runs two linked nodes and `mesh work`, at the same time, so that other load affects
them alike. The CPU time is that of the nodes and the worker. Expected: O(1).
"""

import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from mesh.storage import SqliteStore
from tests.bench.capacity.nodes import CURRENT, Project, linked, settle
from tests.bench.measure import cpu_s
from tests.bench.task_cost import TASKS
from tests.released.release import LATEST


def cost(version, mode):
    with tempfile.TemporaryDirectory() as folder:
        with linked(Path(folder), 2, version) as nodes:
            project, ends, used_s = Project(nodes[0], Path(folder, "project"), mode), [], []
            with project.worker(4) as worker:
                for count in (8, TASKS[mode]):
                    for _ in range(count):
                        project.add(0)
                    project.wait_until_done()
                    ends.append(settle(nodes))
                    used_s.append(sum(cpu_s(process.pid) for process in (*nodes, worker)))
        with SqliteStore(nodes[0].home / "mesh.db") as store:
            sizes = [len(stored.entry.encode()) for stored in store.entries()]
    size = sum(sizes[ends[0] : ends[1]]) / TASKS[mode]
    used_ms = 1_000 * (used_s[1] - used_s[0]) / TASKS[mode]
    return f"{mode:6} {version:8} {size:6.0f} bytes {used_ms:6.1f} ms"


if __name__ == "__main__":
    for mode in TASKS:
        with ThreadPoolExecutor() as pool:
            print(*pool.map(cost, (LATEST, CURRENT), (mode, mode)), sep="\n")
