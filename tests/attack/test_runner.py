"""A runner whose node signs anything tries each protected effect. The founder's replica judges."""

from unittest.mock import patch

import pytest

from capability.bodies import MEMBER
from capability.ids import CLASS_SHARED, TRASH, worknode_id
from capability.ops import NS_APPROVAL, NS_COMMENT, NS_CONFIG, NS_PLAIN, NS_PLAN, NS_WORK
from mesh import Denied
from mesh.core.writes import (
    AddToSet,
    Append,
    ClaimTask,
    Create,
    FinishTask,
    Move,
    RemoveFromSet,
    SetMulti,
    SetRegister,
)
from mesh.replica.state.authorize import VALID
from mesh.replica.write import session_grants
from mesh.worknode.syntax.text import from_json, id_bytes
from tests.apps.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]


class Site:
    """Items in each state that a person can give them, and the runner `rent`."""

    def __init__(self, shop):
        m = shop.m
        self.shop = shop

        def create(title, **options):
            return m.create(title, **options)["id"]

        self.ids = ids = {"project": create("Client", kind="project")}
        for name in ("braked_project", "paused_project", "cancelled_swarm"):
            ids[name] = create(name, kind=name.split("_")[1], under=ids["project"])
            ids[f"in_{name}"] = create("Task", under=ids[name])
        for name in ("task", "paused", "braked", "asked", "done", "cancelled"):
            ids[name] = create(name, under=ids["project"], input=1)
        ids["keyed"] = create("keyed", under=ids["project"], key="agents", input=1)
        ids["of_a_program"] = create("row", under=ids["project"], key=f"submit:{'a' * 24}:1")
        m.ask("pause", node=ids["paused"])
        m.update(ids["paused_project"], set={"status": "paused"})
        for name in ("braked", "braked_project"):
            m.ask("pause", node=ids[name], now=True)
        m.ask("ask", node=ids["asked"], text="Which?")
        m.ask("claim", node=ids["done"])
        m.ask("done", node=ids["done"])
        m.cancel(ids["cancelled"])
        m.cancel(ids["cancelled_swarm"])
        shop.cluster.invite("rent", under=ids["project"], role="runner")

    def __getattr__(self, name):
        return id_bytes(self.ids[name])

    def sign(self, writes):
        async def submit(node):
            await node.submit(writes)
            await node.seal()

        with patch.object(session_grants, "authorize_op", return_value=VALID):
            self.shop.cluster._thread("rent").call(submit)
        self.shop.cluster.converge()

    def seen(self):
        """Return what the founder sees of each item."""
        views = {name: self.shop.m.show(it) for name, it in self.ids.items()}
        keys = ("title", "stage", "parent", "input", "result", "budgets", "gates")
        return {
            "items": {name: [it.get(key) for key in keys] for name, it in views.items()},
            "questions": [it["text"] for it in self.shop.m.ask("questions")],
            "count": len(self.shop.m.list(under=self.ids["project"])),
        }


@pytest.fixture(scope="module")
def opened():
    with open_shop("a") as shop:
        yield Site(shop)


def status(item, value):
    return SetRegister(item, NS_WORK, "status", value)


def answer(item, **more):
    comment = {"type": "answer", "text": "Answer: yes", "author": "a", **more}
    return Append(item, NS_COMMENT, "comments", from_json(comment))


def decision(item, value):
    return Append(item, NS_WORK, "_history", (0, 6, b"", b"", from_json({"status": value})))


def keyed_again(site):
    creation = Create(site.project, "folder", shared_key=b"agents")
    assert worknode_id(site.project, CLASS_SHARED, b"agents") == site.keyed
    return [creation, SetRegister(site.keyed, NS_PLAIN, "title", "Mine")]


ATTACKS = {
    "a title": lambda it: [SetRegister(it.task, NS_PLAIN, "title", "Mine")],
    "a title of another type": lambda it: [SetMulti(it.task, NS_PLAIN, "title", "Mine")],
    "an input": lambda it: [SetRegister(it.task, NS_PLAIN, "_input", "2")],
    "a task whose key is a folder's": keyed_again,
    "a task of a program's map": lambda it: [SetRegister(it.of_a_program, NS_PLAIN, "title", "x")],
    "a prerequisite": lambda it: [AddToSet(it.task, NS_PLAIN, "depends_on", (2, it.paused))],
    "a cancellation": lambda it: [status(it.task, "cancelled"), decision(it.task, "cancelled")],
    "a reopening": lambda it: [status(it.cancelled, "pending"), decision(it.cancelled, "pending")],
    "another's result": lambda it: [status(it.done, "failed")],
    "an answer": lambda it: [answer(it.asked)],
    "a timeout": lambda it: [answer(it.asked, timed_out=True)],
    "an approval": lambda it: [Append(it.asked, NS_APPROVAL, "_confirmed", "x")],
    "a question's stop": lambda it: [
        RemoveFromSet(it.asked, NS_PLAIN, "_stops", from_json({"asked": "Which?"}))
    ],
    "a pause's stop": lambda it: [RemoveFromSet(it.paused, NS_PLAIN, "_stops", "paused")],
    "the brake's stop": lambda it: [RemoveFromSet(it.braked, NS_PLAIN, "_stops", "braked")],
    "a new pause": lambda it: [AddToSet(it.task, NS_PLAIN, "_stops", "paused")],
    "the pause's register": lambda it: [SetRegister(it.braked, NS_PLAIN, "_pause", None)],
    "a project's status": lambda it: [status(it.braked_project, "active")],
    "a move out of the brake": lambda it: [Move(it.in_braked_project, it.project)],
    "archiving": lambda it: [Move(it.task, TRASH)],
    "a message": lambda it: [Append(it.task, NS_WORK, "_mailbox", "x")],
    "a budget": lambda it: [SetRegister(it.project, NS_PLAN, "_hard_budget", None)],
    "a rate": lambda it: [SetRegister(it.project, NS_PLAN, "_rate", None)],
    "a gate": lambda it: [SetRegister(it.project, NS_PLAN, "_gate:editor", None)],
    "hosts": lambda it: [SetRegister(it.project, NS_CONFIG, "_majority", None)],
    "a trigger": lambda it: [Create(it.project, "trigger", nonce=bytes(16))],
    "a task with a key": lambda it: [Create(it.project, "task", shared_key=b"order 7")],
}


def test_no_replica_applies_these(opened):
    site = opened
    # The runner's profile and its folder come first.
    site.sign([Append(site.task, NS_COMMENT, "comments", from_json({"text": "Hello"}))])
    for name, attack in ATTACKS.items():
        before = site.seen(), site.shop.m.ask("status")["state_hash"]
        site.sign(attack(site))
        assert site.seen() == before[0], name
        assert site.shop.m.ask("status")["state_hash"] == before[1], name


def test_a_runs_writes_lift_no_stop_of_a_container(opened):
    site = opened
    names = ("braked_project", "paused_project", "cancelled_swarm")

    def stages():
        site.shop.sleep(3)
        return [site.shop.stage(site.ids[f"in_{name}"]) for name in names]

    assert stages() == ["paused", "paused", "waiting"]
    for writes in (
        *(lambda it, value=value: [status(it, value)] for value in ("failed", "in_progress")),
        lambda it: [ClaimTask(it, 0), status(it, "blocked")],
        lambda it: [FinishTask(it, ok=True)],
    ):
        for name in names:
            site.sign(writes(getattr(site, name)))
        assert stages() == ["paused", "paused", "waiting"]


def test_it_cannot_admit_anybody(opened):
    site = opened

    async def issue(node):
        await node.issue_grant(
            bytes(32), akind=MEMBER, scopes=(site.project,), perms=1, max_depth=8, exp_ms=2**40
        )

    with pytest.raises(Denied):
        site.shop.cluster._thread("rent").call(issue)
