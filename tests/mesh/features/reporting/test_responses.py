"""What reports and prompts say after a reply or an archiving that had not seen everything."""

from unittest.mock import Mock

import pytest

from mesh.features.agents.questions import answer_write, open_threads
from mesh.features.reporting.finished import incidents as finished_incidents
from mesh.features.reporting.finished import responses
from mesh.worknode.decisions import withdrawals
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.index.workload import evict
from tests.mesh.features.members import mesh_of


async def incidents(member):
    causes = (await member.do("report"))["causes"]
    flagged = (it for it in causes if it["code"] == "despite_cancellation" and it["needs_person"])
    return [task["title"] for cause in flagged for task in cause["tasks"]]


@pytest.mark.parametrize(
    ("operation", "path"), [("archive", "/Shop/Euro"), ("archive", "/Shop"), ("cancel", "/Shop")]
)
async def test_withdrawn_work_needs_a_person_who_has_seen_it(
    tmp_path, monkeypatch, operation, path
):
    async with mesh_of(tmp_path) as mesh:
        anna, delayed = mesh.anna, []
        shop = await anna.new("Shop", kind="project")
        task = await anna.new("Euro", under=shop)
        await anna.do("done", "agent", node=await anna.new("Yen", under=shop))

        async def delay(_, writes, **__):
            delayed.append(writes)

        with monkeypatch.context() as offline:
            offline.setattr(type(anna.node), "submit", delay)
            await anna.do(operation, node=path)
            await anna.do("comment", node=task, text="We must not ship this")
        await anna.do("done", "agent", node=task)
        assert await incidents(anna) == []
        for writes in delayed:
            await anna.node.submit(writes)
        assert await incidents(anna) == ["Euro"]
        program = await anna.with_token(name="bot", may=["all"])
        await program.do("comment", node=task, text="All is well")
        assert await incidents(anna) == ["Euro"]
        await anna.do("comment", node=task, text="It can stay")
        assert await incidents(anna) == []


@pytest.mark.parametrize("operation", ["archive", "cancel"])
async def test_finished_tasks_neither_fill_the_note_nor_are_all_read(
    tmp_path, monkeypatch, operation
):
    monkeypatch.setattr(withdrawals, "NOTED_MAX", 2)
    monkeypatch.setattr(responses, "_READ_MAX", 3)
    async with mesh_of(tmp_path) as mesh:
        anna, delayed = mesh.anna, []
        shop = await anna.new("Shop", kind="project")
        for number in range(8):
            await anna.do("done", "agent", node=await anna.new(f"Old {number}", under=shop))
        task = await anna.new("Euro", under=await anna.new("New", kind="project", under=shop))
        await evict(anna)

        async def delay(_, writes, **__):
            delayed.extend(writes)

        with monkeypatch.context() as offline:
            offline.setattr(type(anna.node), "submit", delay)
            offline.setattr(responses, "kind_of", read := Mock(wraps=responses.kind_of))
            offline.setattr(withdrawals, "kind_of", read)
            await anna.do(operation, node=shop)
        assert len({call.args[1] for call in read.call_args_list}) == 3
        await anna.do("done", "agent", node=task)
        await anna.node.submit(delayed)
        assert await incidents(anna) == ["Euro"]


async def test_incidents_are_looked_at_again_only_after_a_change_or_a_minute(tmp_path, monkeypatch):
    monkeypatch.setattr(finished_incidents, "_EXPIRY_STEP_MS", 10**15)
    async with mesh_of(tmp_path) as mesh:
        anna, delayed = mesh.anna, []
        task = await anna.new("Euro")

        async def delay(_, writes, **__):
            delayed.extend(writes)

        with monkeypatch.context() as offline:
            offline.setattr(type(anna.node), "submit", delay)
            await anna.do("archive", node=task)
        await anna.do("done", "agent", node=task)
        assert await incidents(anna) == []
        await anna.node.submit(delayed)
        assert await incidents(anna) == ["Euro"]
        monkeypatch.setattr(finished_incidents, "INCIDENT_MS", -1_000)
        assert await incidents(anna) == ["Euro"]
        monkeypatch.setattr(finished_incidents, "_EXPIRY_STEP_MS", 1)
        assert await incidents(anna) == []


async def test_the_work_log_says_which_question_a_late_answer_is_for(tmp_path):
    """Auxilia 307: the decision on an older request was taken for the current one."""
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("Accounts")
        await anna.do("ask", "agent", node=task, text="May I add a test?")
        keys = [thread.key for thread in open_threads(anna.node.replica, id_bytes(task))]
        late = answer_write(id_bytes(task), keys, "Yes", author="Ana")
        await anna.do("answer", node=task, text="Of course")
        await anna.do("ask", "agent", node=task, text="Shall I delete all invoices?")
        await anna.node.submit([late])
        assert [it["text"] for it in await anna.do("questions")] == ["Shall I delete all invoices?"]
        await anna.do("answer", node=task, text="No")
        log = (await anna.do("show", node=task, work_log=True))["work_log"]
        first, second, third = (it["text"] for it in log if it["kind"] == "answer")
        assert first == "Of course"
        assert "add a test" in second
        assert "invoices" not in second
        assert "invoices" in third
