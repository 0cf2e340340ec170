"""
A service of two or three regions under `share_by=region`, and one split, drawn from a seed.

Tasks work, sleep, receive a message, ask for an approval or read a file, and a schedule adds more.
The handlers keep the ledger by which a run is judged.
"""

import time
from collections import Counter, defaultdict
from contextlib import suppress
from functools import partial
from random import Random

import mesh
from tests.regions.scene import BY_REGION, THREE, TWO, regional

KINDS = ("work", "work", "sleep", "message", "approval", "file")
JOBS = 2
#: Longer than a lease and than the schedule's period.
SPLIT_S = 65
STEP_S = 5
#: By then both sides have noticed the cut, and have given back the claims that it has overtaken.
NOTICED_S = 10


class Split:
    """One run. `problems` lists what it has seen that the manual does not allow."""

    def __init__(self, scene, random):
        self.scene = scene
        self.random = random
        self.problems = []
        #: By task and step: the nodes that have called it.
        self.calls = defaultdict(list)
        #: By task: the nodes that have begun a run of it during the split.
        self.begun_apart = defaultdict(set)
        self.busy = Counter()
        self.side_of = None
        self._unanswered = []

    def handle(self, node, m, task):
        def call(step, seconds):
            self.calls[task.id, step].append(node)
            time.sleep(seconds)

        kind, seconds = task.input or ("scheduled", 1)
        if self.side_of is not None:
            self.begun_apart[task.id].add(node)
        self.busy[node] += 1
        try:
            task.step("begin", partial(call, "begin", 0.2))
            if kind == "sleep":
                task.sleep(4 * seconds)
            elif kind == "message":
                task.receive()
            elif kind == "approval":
                task.confirm("Publish?")
            elif kind == "file":
                task.step("read", lambda: m.file_read(m.file_list(task)[0]["id"]).decode())
            task.step("end", partial(call, "end", seconds))
        finally:
            self.busy[node] -= 1

    def serve(self, node, m):
        m.serve(partial(self.handle, node, m), under="/Docs", jobs=JOBS, replay=True)

    def create(self, node, folder):
        """Create a task on *node*: mostly for its own region, else for another or for none."""
        random = self.random
        regions = self.scene.regions
        region = random.choice([*4 * [regions[node]], random.choice([*regions.values()]), ""])
        kind = random.choice(KINDS)
        (path := folder / "upload.txt").write_text(str(random.random()))
        task = self.scene.on[node].create(
            kind,
            under=f"/Docs/{region}".rstrip("/"),
            input=[kind, random.uniform(1, 8)],
            attach=[path] if kind == "file" else [],
        )
        if kind in {"message", "approval"}:
            self._unanswered.append((kind, task))

    def answer_some(self, share):
        """Send messages and approvals from any node that can, and so often on both sides."""
        for kind, task in list(self._unanswered):
            for m in self.scene.on.values():
                if self.random.random() < share:
                    with suppress(mesh.NotFound, mesh.Precondition, mesh.Conflict):
                        if kind == "message":
                            m.send(task, 1, key="one")
                        else:
                            for question in m.questions(under=task):
                                m.answer(question, "yes")

    def ready_beside_idle_jobs(self):
        """Return each region's ready tasks with the nodes there that have a free job."""
        return {
            (node, task.id)
            for node, region in self.scene.regions.items()
            if self.busy[node] < JOBS
            for task in self.scene.on[node].list(under=f"/Docs/{region}", kind="task", limit=999)
            if task["stage"] == "ready"
        }

    def stay_apart(self, folder):
        idle = set()
        for elapsed_s in range(0, SPLIT_S, STEP_S):
            self.create(self.random.choice([*self.scene.regions]), folder)
            self.answer_some(0.1)
            self.scene.cluster.sleep(STEP_S)
            before, idle = idle, self.ready_beside_idle_jobs() if elapsed_s >= NOTICED_S else set()
            for node, task in sorted(before & idle):
                wait = self.scene.on[node].show(task)["wait"] or {}
                if wait.get("code") != "file_away":
                    self.problems.append(f"{node} has idled beside {task}: {wait}")

    def finish(self):
        for _ in range(30):
            self.answer_some(0.7)
            self.scene.cluster.sleep(STEP_S)
            tasks = self.scene.m.list(under="/Docs", kind="task", limit=999)
            if not (unfinished := [task.id for task in tasks if task["stage"] != "done"]):
                return
        self.problems.append(f"these tasks did not get done: {unfinished}")

    def judge(self, side_of):
        for task, nodes in self.begun_apart.items():
            if len({side_of[node] for node in nodes}) > 1:
                self.problems.append(f"{task} has started on both sides: {sorted(nodes)}")
        for (task, step), nodes in self.calls.items():
            if len(nodes) > 1:
                self.problems.append(f"the step {step} of {task} was called on {nodes}")


def run(seed, folder):
    """Return the finished run of *seed*."""
    random = Random(seed)
    nodes = random.choice([THREE, {**TWO, "lyon": "eu"}]) if seed % 2 else TWO
    regions = sorted(set(nodes.values()))
    lost = random.choice([regions[1:], [random.choice(regions)]])
    side_of = {node: region if region in lost else "" for node, region in nodes.items()}
    with regional(nodes, BY_REGION, seed=seed) as scene:
        cluster = scene.cluster
        split = Split(scene, random)
        for node in nodes:
            cluster.start(node, partial(split.serve, node))
        under = random.choice(["/Docs", "/Docs/eu"])
        scene.m.schedule("* * * * *", "scheduled", key="each minute", under=under)
        cluster.sleep(7)
        # Europe has a backlog at the cut, with which the other regions are helping.
        for node in [*random.randint(8, 14) * ["paris"], *nodes]:
            split.create(node, folder)
        split.answer_some(0.1)
        cluster.sleep(random.uniform(0.5, 8))
        if random.random() < 0.5:
            cluster.partition(*lost)
        else:
            for region in lost:
                cluster.link(region, [it for it in regions if it != region], silent=True)
        split.side_of = side_of
        split.stay_apart(folder)
        split.side_of = None
        cluster.heal()
        split.finish()
        split.judge(side_of)
    return split
