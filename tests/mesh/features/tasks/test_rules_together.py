"""
Seeded random histories that mix gates, review, pauses, dependencies, moves and roles.

After every step, whatever `ready` offers a caller can be claimed by that caller, and a task that
was gated when it finished has the approvals of its gates or an override.
"""

from collections import Counter
from contextlib import suppress
from random import Random

import pytest

from mesh.core.errors import MeshError
from mesh.core.writes import ClaimTask, FinishTask
from mesh.replica.enforcement import Enforcement
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import mesh_of
from tests.tiers import tiered

pytestmark = pytest.mark.integration

STEPS = 70
STATUSES = ["completed", "completed", "pending", "cancelled", "blocked", "in_progress"]


class History:
    def __init__(self, random, members, callers, projects):
        self.random, self.members, self.callers, self.projects = random, members, callers, projects
        self.anna = members.anna
        self.tasks = []
        self.seen = Counter()

    async def create(self, *_):
        under = self.random.choice([*self.projects.values(), *self.tasks[-1:]])
        labels = [["labels", "code"]] if self.random.random() < 0.6 else []
        self.tasks.append(await self.anna.new("task", under=under, set=labels))

    async def work(self, member, session, task):
        await member.do("claim", session, node=task)
        await member.do(self.random.choice(["done", "done", "done", "fail"]), session, node=task)

    async def validate(self, member, session, _):
        if check := await member.do("ready", session, claim=True, checks=True):
            findings = self.random.choice([[], [], ["red"]])
            await member.do("gate_verdict", session, node=check["id"], findings=findings)
            await member.do("done", session, node=check["id"])

    async def review(self, member, session, _):
        for item in (await member.do("review"))[:1]:
            decision = self.random.choice([{"approve": True}] * 2 + [{"reject": "no"}])
            await member.do("review", session, node=item["id"], **decision)

    async def bypass(self, member, _, task):
        writes = [ClaimTask(id_bytes(task), 0), FinishTask(id_bytes(task), ok=True)]
        await member.node.submit(writes)

    async def edit(self, member, session, task):
        choice, project = self.random.choice, self.random.choice([*self.projects.values()])
        operation, options = choice(
            [
                ("update", {"set": [["status", choice(STATUSES)]]}),
                ("update", {choice(["add", "remove"]): [["labels", "code"]]}),
                ("move", {"under": project}),
                ("dep_add", {"on": choice(self.tasks)}),
                ("done", choice([{}, {"override": "test"}])),
                (choice(["pause", "resume", "resume"]), {"node": choice([task, project])}),
            ]
        )
        await member.do(operation, session, **{"node": task} | options)

    async def views(self, member):
        return {view["id"]: view for view in await member.do("list", kind="task")}

    def required(self, view):
        """The oracle: `tested` gates tasks labelled code, and `read` gates all of its tasks."""
        if "/tested/" in view["path"] and "code" in view["fields"].get("labels", ()):
            return "attested"
        return "reviewed" if "/read/" in view["path"] else None

    async def step(self):
        before = await self.views(self.anna)
        actions = [
            self.create,
            *[self.work, self.validate, self.review, self.edit] * 2,
            self.bypass,
        ]
        member, session = self.random.choice(self.callers)
        with suppress(MeshError):
            await self.random.choice(actions)(member, session, self.random.choice(self.tasks))
        await self.agree()
        for task, view in (await self.views(self.anna)).items():
            self.seen[view["stage"]] += 1
            is_new = task in self.tasks and before.get(task, view)["stage"] != "done"
            if is_new and view["stage"] == "done" and (verdict := self.required(before[task])):
                self.check_approved(before[task], view["fields"], verdict)

    def check_approved(self, before, fields, verdict):
        # A person who relabels or moves a task out of a gate does so on record.
        if "override" in fields or ("exempted" in fields and before["status"] == "completed"):
            return
        assert fields[verdict]["findings"] == []
        assert fields[verdict]["delivered"] == fields["delivered"]
        self.seen["approved"] += 1

    async def agree(self):
        await self.members.agree(*{id(member): member for member, _ in self.callers}.values())

    async def check_offers(self):
        member, _ = self.random.choice(self.callers)
        options = self.random.choice([{}, {"skills": "validate"}])
        for task in (await member.do("ready", "probe", **options))[:3]:
            assert task["stage"] == "ready"
            assert (await member.do("claim", "probe", node=task["id"]))["claim"]["won"]
            await member.do("release", "probe", node=task["id"])
            self.seen["offered"] += 1
        await self.agree()

    def check_convergence(self):
        """Every replica's incremental backlog equals one built from scratch, and all others."""
        now_ms, answers = self.anna.node.now().wall_ms, []
        for member, _ in self.callers:
            replica = member.node.replica
            for backlog in (
                member.node.tasks,
                Backlog(replica.store, now_ms, Enforcement(replica)),
            ):
                stages = [backlog.stage(id_bytes(task), now_ms) for task in self.tasks]
                answers.append((stages, list(backlog.search.ready(now_ms))))
        assert all(answer == answers[0] for answer in answers)


@pytest.mark.parametrize("seed", tiered(range(3), quick=0, full=1))
async def test_offers_can_be_claimed_and_gated_work_needs_approval(tmp_path, seed):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        projects = {
            name: await anna.new(name, kind="project") for name in ("tested", "read", "free")
        }
        await anna.do(
            "gate_add", name="t", run="true", on=projects["tested"], where="labels = code"
        )
        await anna.do("gate_add", name="r", human=True, on=projects["read"])
        ben = await members.join("ben", role="worker", under=projects["tested"], reads_all=True)
        callers = [(anna, "ada"), (anna, "eve"), (anna, "val"), (ben, "bob")]
        history = History(Random(seed), members, callers, projects)
        for _ in range(8):
            await history.create()
        await history.agree()
        for _ in range(STEPS):
            await history.step()
            await history.check_offers()
            history.check_convergence()
        assert history.seen["offered"] and history.seen["review"] and history.seen["done"]
