"""What becomes of a person's message, comment or edit at each stage of a task, on the node."""

from __future__ import annotations

import base64
import json

import pytest
from attrs import evolve

from mesh.core.errors import Conflict, Denied, NotFound, Precondition, UsageError
from mesh.features.memory import messages
from mesh.features.tasks.outcomes.early_result import RESULT_CHARACTERS_MAX
from mesh.operations.token_scope import tokens_of
from tests.mesh.features.landing.proposals import (
    CHANGED,
    JOB,
    PERSON,
    alerted,
    comment,
    edit,
    nodes,
    states,
    tell,
)
from tests.mesh.features.members import Member, browser_secret, mesh_of
from tests.waiting import until

__all__ = ["nodes"]


pytestmark = pytest.mark.integration

COMMIT, SECOND, MERGE = "c" * 40, "e" * 40, "d" * 40


def begin(job, task, *, records=True, trust=None, **target):
    """Claim a task and start its agent, as a worker does; return the attempt."""
    attempt = {"node": task, "attempt": job.call("claim", {"node": task})["claim"]["attempt"]}
    job.call("change_begin", {"node": task, "target": "main", "via": "origin", **target})
    if records:
        take_turn(job, attempt, 3, trust)
    return attempt


def take_turn(job, attempt, turns_left, trust=None):
    found = job.call("worker_instructions", {"node": attempt["node"], "trust": trust})
    keys = {"seen": [one["key"] for one in found["corrections"]], "left_out": found["left_out"]}
    job.call("worker_seen", {**attempt, **keys, "turns_left": turns_left})
    return found


def deliver(job, attempt, commit=COMMIT, *, records=True):
    if records:
        job.call("worker_seen", {**attempt, "commit": commit})
    job.call("done", {"node": attempt["node"], "commit": commit})


def receipt(lander, task, commit=COMMIT, **more):
    what = {"node": task, "delivered": commit, "commit": MERGE, "outcome": "unchecked"}
    lander.call("landing_receipt", {**what, **more})


def accept(lander, task, commit=COMMIT):
    landing = {"node": task, "branch": "main", "commit": MERGE, "merged": commit}
    lander.call("landing_accept", landing)


def land(lander, task, commit=COMMIT):
    lander.call("landing_claim", {"node": task, "commit": commit})
    receipt(lander, task, commit)
    accept(lander, task, commit)


def attach(person, task):
    content = base64.b64encode(b"Use Redis").decode()
    person.call("file_upload", {"node": task, "name": "spec.md", "content": content})


def is_flagged(client, task):
    return CHANGED in [flag["code"] for flag in client.show(task)["flags"]]


def test_a_message_is_pending_until_a_run_has_it(nodes):
    ana, job = nodes.client(PERSON), nodes.client(JOB)
    task = ana.new("Cache")
    assert (tell(ana, task), states(ana, task)) == ("next_run", ["pending"])
    attempt = begin(job, task)
    assert [tell(ana, task), tell(ana, task, now=True)] == ["next_turn", "interrupt"]
    assert states(ana, task) == ["seen", "pending", "pending"]
    assert len(job.call("worker_status", attempt)["urgent"]) == 1
    take_turn(job, attempt, 0)
    assert states(ana, task) == ["seen"] * 3
    deliver(job, attempt)
    land(ana, task)
    assert tell(ana, task, now=True) == "ended"
    edit(ana, task)
    assert states(ana, task)[3:] == ["late"]
    assert not is_flagged(ana, task) and not alerted(ana)


def test_after_delivery_a_message_or_a_new_definition_flags_and_a_comment_does_not(nodes):
    ana, job = nodes.client(PERSON), nodes.client(JOB)
    changes = {
        "message": tell,
        "title": lambda *on: edit(*on, "title"),
        "description": edit,
        "criteria": lambda *on: edit(*on, "acceptance_criteria"),
        "comment": comment,
        "notes": lambda *on: edit(*on, "notes"),
        "Use Redis": lambda *on: edit(*on, "title"),
    }
    tasks = {name: ana.new(name) for name in changes}
    for name, task in tasks.items():
        deliver(job, begin(job, task))
        changes[name](ana, task)
        land(ana, task)
        assert ana.stage(task) == "done"
    flagged = [name for name, task in tasks.items() if is_flagged(ana, task)]
    assert flagged == ["message", "title", "description", "criteria"]
    assert alerted(ana) == {tasks[name] for name in flagged}
    comment(ana, tasks["message"])
    assert alerted(ana) == {tasks[name] for name in flagged[1:]}


def test_an_agents_text_changes_no_version(nodes):
    ana, job, other = nodes.client(PERSON), nodes.client(JOB), nodes.client("@claude:7:1")
    task = ana.new("Cache")
    other.call("claim", {"node": ana.new("Other")})
    attempt = begin(job, task)
    for agent in (job, other):
        comment(agent, task)
        agent.call("update", {"node": task, "append": "More", "add": [["comments", "A note"]]})
        assert tell(agent, task) == "next_run"
    with pytest.raises(Denied):
        tell(other, task, now=True)
    assert job.call("worker_instructions", {"node": task})["corrections"] == []
    # An agent's later edit does not hide a person's.
    edit(ana, task)
    other.call("update", {"node": task, "append": "More"})
    deliver(job, attempt)
    assert states(ana, task) == ["missed"]


def test_an_assistant_passes_on_its_users_correction_through_mcp(nodes):
    ana, job, assistant = nodes.client(PERSON), nodes.client(JOB), nodes.client("@claude:7:1")
    task = ana.new("Cache")
    begin(job, task)

    def use(tool, **arguments):
        params = {"name": tool, "arguments": {"id": task, **arguments}}
        message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
        return assistant.call("mcp", {"message": json.dumps(message)})["reply"]["result"]

    assert "interrupted" in use("update", tell="Use Redis", now=True)["content"][0]["text"]
    assert use("update", now=True)["isError"]
    assert "(pending): Use Redis" in use("show")["content"][0]["text"]
    assert [one["is_now"] for one in ana.show(task)["corrections"]] == [True]


@pytest.mark.parametrize("gate", [None, {"human": True}, {"run": "true"}])
def test_now_takes_a_delivery_back_without_using_an_attempt(nodes, gate):
    ana, job = nodes.client(PERSON), nodes.client(JOB)
    task = ana.new("Cache", set=[["max_retries", "0"]])
    if gate:
        ana.call("gate_add", {"name": "eyes", **gate})
    deliver(job, begin(job, task))
    assert tell(ana, task, now=True) == "returned"
    assert (ana.stage(task), states(ana, task)) == ("ready", ["pending"])
    deliver(job, begin(job, task), SECOND)
    assert ana.show(task)["attempts"][0]["outcome"] == "returned"
    assert states(ana, task) == ["seen"] and not is_flagged(ana, task)


def test_a_lander_returns_what_it_holds_but_not_what_it_may_have_pushed(nodes):
    ana, job, lander = nodes.client(PERSON), nodes.client(JOB), nodes.client("lander")
    task = ana.new("Cache", set=[["max_retries", "0"]])
    deliver(job, begin(job, task))
    lander.call("landing_claim", {"node": task, "commit": COMMIT})
    assert tell(ana, task, now=True) == "return_requested"
    with pytest.raises(Conflict):
        receipt(lander, task)
    assert ana.stage(task) == "ready"

    deliver(job, begin(job, task), SECOND)
    receipt(lander, task, SECOND)
    lander.call("landing_release", {"node": task})
    assert tell(ana, task, now=True) == "flagged"
    lander.call("landing_claim", {"node": task, "commit": SECOND})
    accept(lander, task, SECOND)
    assert alerted(ana) == {task}


def test_an_exclusive_delivery_is_never_taken_back(nodes):
    ana, job = nodes.client(PERSON), nodes.client(JOB)
    ana.call("voters_add", {"who": "anna"})
    task = ana.new("Migrate", exclusive=True)
    deliver(job, begin(job, task))
    assert tell(ana, task, now=True) == "flagged"
    land(ana, task)
    assert alerted(ana) == {task}


def test_a_pull_request_is_taken_back_and_is_flagged_if_it_is_merged_all_the_same(nodes):
    ana, job, writer = nodes.client(PERSON), nodes.client(JOB), nodes.client("writer")
    task = ana.new("Cache")
    deliver(job, begin(job, task, pull_request=True))
    receipt(writer, task)
    record = {"node": task, "delivered": COMMIT, "fields": [["number", 7]]}
    writer.call("pull_request_record", record)
    assert tell(ana, task, now=True) == "returned"
    deliver(job, begin(job, task, pull_request=True), SECOND)
    assert not is_flagged(ana, task)
    merge = {"node": task, "branch": "main", "commit": "f" * 40, "head": COMMIT}
    writer.call("pull_request_merged", merge)
    assert alerted(ana) == {task}


def test_work_is_flagged_for_corrections_from_across_a_partition_whenever_they_were_made(nodes):
    ben, job = nodes.client(PERSON, "ben"), nodes.client(JOB)
    early, late = ([job.new("Cache") for _ in range(n)] for n in (3, 2))
    returned = job.new("Returned")
    deliver(job, begin(job, returned))
    with nodes.cut_off("ben"):
        for change, task in zip((tell, edit, comment), early, strict=True):
            change(ben, task)
        for task in (*early, *late):
            deliver(job, begin(job, task))
            land(job, task)
        land(job, returned)
        assert not alerted(job)
        for change, task in zip((tell, edit), late, strict=True):
            change(ben, task)
        # The delivery that has seen the message is not the one that was pushed.
        assert tell(ben, returned, now=True) == "returned"
        theirs = nodes.client(JOB, "ben")
        deliver(theirs, begin(theirs, returned), SECOND)
    assert alerted(job) == alerted(ben) == {*early, *late, returned}


@pytest.mark.parametrize("change", [comment, attach, lambda *on: edit(*on, "notes")])
def test_a_comment_is_late_only_if_its_authors_node_had_the_delivery(nodes, change):
    ben, job = nodes.client(PERSON, "ben"), nodes.client(JOB)
    ready, running, delivered, cancelled = (job.new("Cache") for _ in range(4))
    attempt = begin(job, running)
    deliver(job, begin(job, delivered))
    with nodes.cut_off("ben"):
        deliver(job, attempt)
        deliver(job, begin(job, ready))
        deliver(job, begin(job, cancelled))
        ben.call("cancel", {"node": cancelled})
        for task in ready, running, delivered, cancelled:
            land(job, task)
            change(ben, task)
    assert alerted(job) == alerted(ben) == {ready, running}
    assert states(job, running) == ["missed"]


@pytest.mark.parametrize("has_further_turn", [True, False])
def test_a_rejection_that_arrives_during_the_next_run_reaches_it_or_flags_it(
    nodes, has_further_turn
):
    ana, job = nodes.client(PERSON), nodes.client(JOB, "ben")
    deliver(job, begin(job, task := job.new("Cache")))
    with nodes.cut_off("ben"):
        ana.call("review", {"node": task, "reject": "Use Redis"})
        why = {"commit": COMMIT, "cause": "conflict", "reason": "It does not merge"}
        job.call("landing_reject", {"node": task, **why})
        attempt = begin(job, task)
    if has_further_turn:
        assert "Use Redis" in take_turn(job, attempt, 2)["corrections"][0]["text"]
    deliver(job, attempt, SECOND)
    land(job, task, SECOND)
    expected = [] if has_further_turn else ["despite_rejection"]
    assert [flag["code"] for flag in job.show(task)["flags"]] == expected
    assert [cause["code"] for cause in job.call("report", {})["causes"]] == expected


def test_a_returned_task_runs_again_although_a_lander_had_it_across_a_partition(nodes):
    ben, job = nodes.client(PERSON, "ben"), nodes.client(JOB)
    taken_back, rejected = tasks = [job.new("Cache") for _ in range(2)]
    for task in tasks:
        deliver(job, begin(job, task))
    with nodes.cut_off("ben"):
        assert tell(ben, taken_back, now=True) == "returned"
        ben.call("landing_reject", {"node": rejected, "commit": COMMIT, "reason": "It fails."})
        for task in tasks:
            job.call("landing_claim", {"node": task, "commit": COMMIT})
            job.call("landing_release", {"node": task})
    assert {one.stage(task) for one in (ben, job) for task in tasks} <= {"ready", "waiting"}
    assert job.call("claim", {"node": taken_back})["stage"] == "running"
    # A person can still say that they work on it.
    ben.call("update", {"node": rejected, "set": [["status", "in_progress"]]})
    assert ben.stage(rejected) == "running"


def test_a_worker_that_records_nothing_has_only_what_came_before_its_claim(nodes):
    ana, job = nodes.client(PERSON), nodes.client(JOB)
    before, during = ana.new("Before"), ana.new("During")
    tell(ana, before, now=True)
    for task in (before, during):
        attempt = begin(job, task, records=False)
        if task == during:
            assert tell(ana, task) == "unknown"
        deliver(job, attempt, records=False)
        land(ana, task)
    assert alerted(ana) == {during}


def test_without_a_landing_an_edit_flags_only_an_agents_delivery_and_a_message_any(nodes):
    ana, flagged = nodes.client(PERSON), []
    for session, has_gate in ((JOB, False), ("bob", True), ("@ben", True)):
        for change in (tell, edit):
            holder, task = nodes.client(session), ana.new("Cache")
            if has_gate:
                ana.call("gate_add", {"name": "eyes", "human": True, "on": task})
            holder.call("claim", {"node": task})
            change(ana, task)
            holder.call("done", {"node": task})
            flagged.append(is_flagged(ana, task))
    assert flagged == [True, False, True, True, True, False]


async def test_a_result_that_cannot_be_held_whole_is_refused(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        task = await anna.new("Cache")
        await anna.do("claim", "job", node=task)
        await anna.do("change_begin", "job", node=task, target="main", via="origin")
        with pytest.raises(UsageError, match="limit in a worktree"):
            await anna.do("done", "job", node=task, result="x" * (RESULT_CHARACTERS_MAX + 1))
        held = await anna.do("done", "job", node=task, result="x" * RESULT_CHARACTERS_MAX)
        assert held["stage"] == "running"


async def test_the_web_uis_text_is_a_persons_and_a_programs_comment_is_not(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        task = await anna.new("Cache")
        secret = browser_secret(anna.node, "browser")
        token = tokens_of(anna.node).find(secret, anna.node.now().wall_ms)
        page = Member(evolve(anna.context, token=token))
        bot = await anna.with_token(name="code-coverage")
        with pytest.raises(UsageError, match="for browsers"):
            await anna.with_token(name=token.name)
        await bot.do("comment", node=task, text="Coverage fell")
        await page.do("comment", node=task, text="Stop")
        await page.do("update", node=task, append="Use Redis")
        await page.do("tell", to=task, text="Now", now=True)
        found = (await anna.do("worker_instructions", node=task))["corrections"]
        assert [one["text"] or one["fields"] for one in found] == ["Stop", ["description"], "Now"]


def test_untrusted_text_is_left_out_and_takes_nothing_back(nodes):
    ana, ben, job = nodes.client(PERSON), nodes.client("@ben", "ben"), nodes.client(JOB)
    task = ana.new("Cache")
    job.call("worker_claim", {"trust": ["me"], "skip": [task]})
    attempt = begin(job, task, trust=["me"])
    nodes.agree()
    for change in (comment, edit, lambda *on: tell(*on, now=True)):
        change(ben, task)
    nodes.agree()
    found = take_turn(job, attempt, 3, ["me"])
    brief = job.call("brief", {"node": task, "trust": ["me"]})
    hooked = job.call("hook", {"tool": "claude", "event": "UserPromptSubmit"})
    assert "Redis" not in json.dumps([found, brief["work_log"], hooked])
    assert not job.call("prime", {})["messages"]
    assert states(ana, task) == ["left_out"] * 3
    deliver(job, attempt)
    land(ana, task)
    assert alerted(ana) == {task}


def test_an_agent_cannot_finish_past_a_correction_or_keep_an_outdated_result(nodes):
    ana, job = nodes.client(PERSON), nodes.client(JOB)
    task = ana.new("Cache")
    job.call("claim", {"node": task})
    attempt = {"node": task, "attempt": 1}
    take_turn(job, attempt, 3)
    tell(ana, task)
    with pytest.raises(Precondition):
        job.call("done", {"node": task})
    take_turn(job, attempt, 2)
    assert job.call("done", {"node": task})["stage"] == "done"

    attempt = begin(job, task := ana.new("In a worktree"))
    job.call("done", {"node": task, "result": "in memory"})
    assert job.call("worker_status", attempt)["has_result"]
    tell(ana, task)
    take_turn(job, attempt, 2)
    assert "has_result" not in job.call("worker_status", attempt)


def test_a_message_outlasts_any_number_of_later_ones_until_it_is_archived(nodes, monkeypatch):
    monkeypatch.setattr(messages, "RECENT_MAX", 1)
    ana = nodes.client(PERSON)
    task = ana.new("Cache")
    sent = ana.call("tell", {"to": task, "text": "Use Redis"})
    assert ana.call("tell", {"to": "all", "text": "Lunch"})["effect"] is None
    assert [entry["text"] for entry in ana.call("brief", {"node": task})["work_log"]] == [
        "Use Redis"
    ]
    ana.call("archive", {"node": sent["id"]})
    assert states(ana, task) == []
    with pytest.raises(UsageError):
        tell(ana, "all", now=True)


async def test_a_name_means_the_living_machine_or_agent_or_is_refused(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna = members.anna

        async def install(folder):
            member = await members.join("notebook")
            await member.do("claim", "bob", node=await member.new(folder))
            await members.agree(anna, member)
            return member

        async def remove(member, folder):
            await members.close("notebook")
            (tmp_path / "notebook").rename(tmp_path / folder)
            await until(lambda: member.node.node_key not in anna.node.hellos())

        old = await install("first")
        for folder in ("second", "third"):
            await remove(old, folder)
            old = await install(folder)
            for name in ("notebook", "bob", "bob at notebook"):
                await anna.do("tell", to=name, text=name)
            await members.agree(anna, old)
            assert len(await old.do("inbox", "bob")) == 3
        await remove(old, "last")
        with pytest.raises(Conflict) as refused:
            await anna.do("tell", to="notebook", text="Hello")
        assert old.node.node_key.hex() in refused.value.hint
        await anna.do("tell", to=old.node.node_key.hex(), text="Hello")
        await anna.do("revoke", who=old.node.node_key.hex(), yes=True)
        with pytest.raises(NotFound):
            await anna.do("tell", to=old.node.node_key.hex(), text="Hello")


def test_a_message_to_a_parent_reaches_current_and_later_runs_below_it(nodes):
    person, job = nodes.client(PERSON), nodes.client(JOB)
    epic, other = person.new("Epic"), person.new("Other")
    running = person.new("Running", under=person.new("Part", under=epic))
    attempt = begin(job, running)
    job.call("tell", {"to": epic, "text": "An agent corrects nothing"})
    told = person.call("tell", {"to": epic, "text": "Use Redis", "now": True})
    assert running[:8] in told["outlook"]
    assert len(job.call("worker_status", attempt)["urgent"]) == 1
    assert [one["text"] for one in take_turn(job, attempt, 2)["corrections"]] == ["Use Redis"]
    deliver(job, attempt)
    assert (states(person, running), states(person, other)) == (["seen"], [])
    later = person.new("Later", under=epic)
    (entry,) = job.call("brief", {"node": later})["work_log"]
    assert (entry["text"], entry["is_inherited"]) == ("Use Redis", True)
    by_hand = nodes.client("@claude:7:1")
    by_hand.call("claim", {"node": later})
    assert [message["text"] for message in by_hand.call("inbox", {})] == ["Use Redis"]


@pytest.mark.parametrize("is_delivered", [True, False])
def test_a_message_to_a_parent_returns_nothing_and_flags_only_later_deliveries(nodes, is_delivered):
    person, job = nodes.client(PERSON), nodes.client(JOB)
    task = person.new("Part", under=(epic := person.new("Epic")))
    attempt = begin(job, task)
    if is_delivered:
        deliver(job, attempt)
    tell(person, epic, now=True)
    if not is_delivered:
        deliver(job, attempt)
    land(job, task)
    assert person.stage(task) == "done"
    assert states(person, task) == ["late" if is_delivered else "missed"]
    assert alerted(person) == (set() if is_delivered else {task})


def test_a_released_nodes_message_to_a_parent_flags_nothing_below(nodes, monkeypatch):
    async def send(*arguments, correction, real=messages.send):
        del correction["descends"]
        return await real(*arguments, correction=correction)

    monkeypatch.setattr(messages, "send", send)
    person, job = nodes.client(PERSON), nodes.client(JOB)
    task = person.new("Part", under=(epic := person.new("Epic")))
    attempt = begin(job, task)
    tell(person, epic)
    deliver(job, attempt)
    assert not is_flagged(person, task)
