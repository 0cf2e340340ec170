"""A yes with `approver=True` needs APPROVE where its task is, and where the task was created."""

from contextlib import asynccontextmanager

import pytest
from attrs import define

from cli.output import automation, steps
from mesh.core.errors import Denied
from mesh.core.inputs import USER
from mesh.features.agents.questions import ASKED_AGAIN, answer_write, approval_write, threads_of
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.access.confirming import ask
from tests.mesh.features.access.effects import QUESTION
from tests.mesh.features.members import Member, Members, mesh_of

pytestmark = pytest.mark.full


@define
class Firm:
    """Anna has founded it. Dana and Fred may write everywhere, and approve in one project each."""

    mesh: Members
    anna: Member
    dana: Member
    fred: Member
    ids: dict[str, str]

    @property
    def task(self):
        return self.ids["Refund"]

    async def agree(self):
        await self.mesh.agree(self.anna, self.dana, self.fred)

    async def move(self, by, item, under, session=""):
        await getattr(self, by).do("move", session, node=self.ids[item], under=self.ids[under])
        await self.agree()

    async def grant(self, who, on):
        await self.anna.do("grant", who=who, on=self.ids[on], role="validator")
        await self.agree()

    async def say_yes(self, by):
        member = getattr(self, by)
        question = (await member.do("show", node=self.task))["questions"][-1]["id"]
        await member.do("answer", node=self.task, question=question, text="yes")
        await self.agree()

    async def would_pay(self):
        """Return whether a run acts on the yes. New and stored yeses, and all members, agree."""
        found = set()
        for member in (self.anna, self.dana, self.fred):
            state = await ask(member, self.task, dry_run=True, approver=True)
            found |= {state["answer"] == "yes", state["is_approved"]}
        (pays,) = found
        return pays


@asynccontextmanager
async def open_firm(folder):
    """Dana's /Marketing/Campaign/Refund waits for an approver. Fred approves in /Finance."""
    async with mesh_of(folder) as mesh:
        anna = mesh.anna
        ids = {}
        for name in ("Marketing", "Finance", "Treasury"):
            ids[name] = await anna.new(name, kind="project")
        for name, parent in (("Campaign", "Marketing"), ("Fair", "Marketing"), ("Due", "Finance")):
            ids[name] = await anna.new(name, kind="project", under=ids[parent])
        ids["Refund"] = await anna.new("Refund", under=ids["Campaign"])
        await anna.do("claim", "desk", node=ids["Refund"])
        await ask(anna, ids["Refund"], approver=True)
        firm = Firm(mesh, anna, await mesh.join("dana"), await mesh.join("fred"), ids)
        await firm.grant("dana", "Marketing")
        await firm.grant("fred", "Finance")
        yield firm


def first_words(names):
    return [name.split()[0] for name in names]


@pytest.mark.parametrize(
    ("mover", "item"),
    [("dana", "Refund"), ("anna", "Refund"), ("dana", "Campaign"), ("dana", "Marketing")],
)
async def test_a_yes_after_a_move_needs_approve_at_both_places(tmp_path, mover, item):
    async with open_firm(tmp_path) as firm:
        await firm.move(mover, item, "Finance")
        for member in ("dana", "fred"):
            with pytest.raises(Denied, match="has been moved") as refusal:
                await firm.say_yes(member)
            assert refusal.value.hint.startswith("answer on anna (")
        shown = await firm.dana.do("show", node=firm.task)
        (question,) = shown["questions"]
        assert (first_words(question["approvers"]), question["moved"]) == (["anna"], True)
        assert "where it is now may say yes: anna (" in "\n".join(steps.question_lines(shown))

        # A node of 0.9.0 lets Dana sign, and every replica accepts her record.
        task = id_bytes(firm.task)
        (thread,) = threads_of(firm.dana.node.replica, task)
        yes = answer_write(task, [thread.key], "yes", author="dana")
        await firm.dana.node.submit([yes, approval_write(task, thread)])
        await firm.agree()
        assert not await firm.would_pay()


async def test_an_approver_of_both_places_is_named_and_counts(tmp_path):
    async with open_firm(tmp_path) as firm:
        await firm.move("dana", "Refund", "Finance")
        await firm.grant("fred", "Marketing")
        questions = await firm.anna.do("questions")
        assert first_words(questions[0]["approvers"]) == ["anna", "fred"]
        assert "where it is now may say yes: anna (" in automation.questions(questions)
        await firm.say_yes("fred")
        assert await firm.would_pay()


async def test_a_move_among_the_same_approvers_changes_nothing(tmp_path):
    async with open_firm(tmp_path) as firm:
        await firm.move("fred", "Refund", "Fair")
        (question,) = (await firm.anna.do("show", node=firm.task))["questions"]
        assert (first_words(question["approvers"]), "moved" in question) == (
            ["anna", "dana"],
            False,
        )
        await firm.say_yes("dana")
        assert await firm.would_pay()


#: Moves after Dana's yes, and whether the yes survives them.
MOVES = {
    "dana Refund Fair": True,
    "fred Refund Fair": True,
    "dana Refund Finance": False,
    "fred Refund Finance": True,
    "anna Refund Finance": True,
    "fred Refund Treasury": False,
    "dana Campaign Finance": False,
    "fred Campaign Finance": True,
    "dana Marketing Finance": False,
    "fred Marketing Finance": True,
    "dana Refund Finance, dana Refund Campaign": True,
    "fred Refund Finance, fred Refund Due": True,
    "fred Refund Finance, dana Finance Treasury": False,
    # An approver's move does not bring back a yes that an earlier move has ended.
    "dana Refund Finance, fred Refund Due": False,
    "dana Refund Finance, anna Finance Treasury": False,
}


@pytest.mark.parametrize(("moves", "survives"), MOVES.items())
async def test_a_yes_survives_a_move_by_the_approve_of_its_author_or_mover(
    tmp_path, moves, survives
):
    async with open_firm(tmp_path) as firm:
        await firm.say_yes("dana")
        for move in moves.split(", "):
            await firm.move(*move.split())
        assert await firm.would_pay() == survives
        (question,) = (await firm.anna.do("show", node=firm.task))["questions"]
        assert question["answer"]["counts"] == survives


async def test_the_question_is_asked_again_after_a_move(tmp_path):
    async with open_firm(tmp_path) as firm:
        await firm.say_yes("dana")
        await firm.move("dana", "Refund", "Finance")
        await firm.anna.do("claim", "desk", node=firm.task)
        await ask(firm.anna, firm.task, approver=True)
        (question,) = await firm.anna.do("questions")
        assert question["text"] == QUESTION + ASKED_AGAIN
        assert first_words(question["approvers"]) == ["anna"]
        await firm.say_yes("anna")
        assert await firm.would_pay()


@pytest.mark.parametrize("holder", ["dana", "fred"])
@pytest.mark.parametrize("was_held", [True, False])
async def test_the_grants_of_the_time_decide(tmp_path, holder, was_held):
    """The approver or the mover has APPROVE on /Treasury: only then, or only afterwards."""
    async with open_firm(tmp_path) as firm:
        if was_held:
            await firm.grant(holder, "Treasury")
        await firm.say_yes("dana")
        await firm.move("fred", "Refund", "Treasury")
        if was_held:
            await firm.anna.do("revoke", who=holder, on=firm.ids["Treasury"], yes=True)
            await firm.agree()
        else:
            await firm.grant(holder, "Treasury")
        assert await firm.would_pay() == was_held


async def test_a_grant_that_was_revoked_before_the_yes_does_not_count(tmp_path):
    async with open_firm(tmp_path) as firm:
        await firm.grant("dana", "Treasury")
        await firm.anna.do("revoke", who="dana", on=firm.ids["Treasury"], yes=True)
        await firm.agree()
        await firm.say_yes("dana")
        await firm.move("dana", "Refund", "Treasury")
        assert not await firm.would_pay()


@pytest.mark.parametrize(("role", "survives"), [("worker", False), ("coordinator", True)])
async def test_a_restricted_session_moves_with_its_own_permissions(tmp_path, role, survives):
    async with open_firm(tmp_path) as firm:
        await firm.anna.do("restrict", name="clerk", role=role)
        await firm.say_yes("dana")
        await firm.move("anna", "Refund", "Finance", session="clerk")
        assert await firm.would_pay() == survives


async def test_a_moved_project_keeps_its_approvers_or_gets_them_by_a_new_grant(tmp_path):
    async with open_firm(tmp_path) as firm:
        await firm.move("anna", "Marketing", "Finance")
        assert first_words((await firm.anna.do("questions"))[0]["approvers"]) == ["anna", "dana"]
        await firm.move("dana", "Marketing", "Treasury")
        assert first_words((await firm.anna.do("questions"))[0]["approvers"]) == ["anna"]
        await firm.grant("dana", "Marketing")
        await firm.say_yes("dana")
        assert await firm.would_pay()


async def test_archiving_and_restoring_are_no_moves(tmp_path):
    async with open_firm(tmp_path) as firm:
        await firm.say_yes("dana")
        await firm.move("fred", "Refund", "Finance")
        await firm.dana.do("archive", node=firm.task)
        await firm.dana.do("unarchive", node=firm.task)
        await firm.agree()
        assert await firm.would_pay()


async def test_a_move_after_the_completion_does_not_disown_the_yes(tmp_path):
    async with open_firm(tmp_path) as firm:
        await firm.say_yes("dana")
        await firm.anna.do("claim", "desk", node=firm.task)
        await firm.anna.do("done", "desk", node=firm.task)
        await firm.agree()
        await firm.move("dana", "Refund", "Treasury")
        (question,) = (await firm.anna.do("show", node=firm.task))["questions"]
        assert question["answer"]["counts"]


#: What members do in turn while they are apart, and whether Dana's yes counts when they meet.
RACES = {
    "dana yes, fred Refund Treasury": False,
    "fred Refund Treasury, dana yes": False,
    "dana yes, fred Refund Finance": True,
    "fred Refund Finance, dana yes": False,
    "dana yes, fred Refund Finance, dana Refund Treasury": False,
    "dana yes, fred Refund Treasury, dana Refund Fair": True,
    # The second move would close a cycle, so the tree skips it.
    "dana yes, fred Treasury Campaign, dana Campaign Treasury": True,
    "dana yes, fred Campaign Treasury, dana Treasury Campaign": False,
}


@pytest.mark.parametrize(("acts", "counts"), RACES.items())
async def test_concurrent_yeses_and_moves(tmp_path, acts, counts):
    async with open_firm(tmp_path) as firm:
        mesh = firm.mesh
        for name in ("anna", "dana", "fred"):
            await mesh.close(name)
        for name, *what in map(str.split, acts.split(", ")):
            member = await mesh.open(name)
            if what == ["yes"]:
                await member.do("answer", node=firm.task, text="yes")
            else:
                await member.do("move", node=firm.ids[what[0]], under=firm.ids[what[1]])
            await mesh.close(name)
        for name in ("anna", "dana", "fred"):
            setattr(firm, name, await mesh.open(name))
        for member in (firm.dana, firm.fred):
            await member.node.find(firm.anna.node.listen_addresses[0], USER)
        await firm.agree()
        assert await firm.would_pay() == counts


async def test_a_pruning_keeps_the_verdict_on_a_yes(tmp_path):
    async with open_firm(tmp_path) as firm:
        await firm.say_yes("dana")
        await firm.move("fred", "Refund", "Finance")
        await firm.move("fred", "Refund", "Due")
        old = await firm.fred.new("Old")
        await firm.fred.do("cancel", node=old)
        await firm.agree()
        await firm.anna.do("prune", older_than="0s", yes=True)
        assert firm.anna.node.replica.entry_store.ledger.pruning is not None
        await firm.agree()
        assert await firm.would_pay()
