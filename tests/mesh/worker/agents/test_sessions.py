"""Sessions that last from one run to the next. Events are shaped as the real agents print them."""

from __future__ import annotations

import json
import os
import sqlite3
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from attrs import evolve

from mesh.features.agents.agent_sessions import prune_sessions
from mesh.runs.outcomes import Fault, Outcome
from mesh.storage import agent_sessions
from mesh.storage.agent_sessions import KEEP_DAYS, SessionRecord
from mesh.worker.agents import conversations
from mesh.worker.agents.driver import AGENTS
from mesh.worker.agents.metering import Counts, Meter
from mesh.worker.agents.models import Role
from mesh.worker.clock import SYSTEM
from mesh.worker.git.worktrees.preparation import temporary_folder
from tests.mesh.features.members import mesh_of
from tests.mesh.worker.agents.attempts import UUID, failed, finish, resumed, start
from tests.mesh.worker.agents.conversing import STARTED, answer, say

__all__ = ["start"]


def test_the_next_run_resumes_and_pays_only_for_itself(start):
    reports = [finish(start(), total) for total in (700, 1_500, 1_600)]
    assert [report.records[0].arguments["input_tokens"] for report in reports] == [700, 800, 100]
    run = start()
    assert resumed(run) == "one"
    assert b"The task\n" not in run.command.stdin


@pytest.mark.parametrize(
    "other", [{"role": Role.REVIEW}, {"agent": "claude"}, {"folder": "other"}, {"trust": ("me",)}]
)
def test_no_other_run_inherits_it(start, other):
    finish(start())
    assert resumed(start(**other)) is None


def test_a_confined_session_is_never_resumed_unconfined(start, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("mesh.worker.confinement.is_confined", lambda: True)
        finish(start())
        assert resumed(start()) == "one"
    assert resumed(start()) is None


def test_it_outlasts_a_killed_worker_and_a_quota(start):
    say(start(), STARTED, answer("Reading")[0])
    say(run := start(), *failed("You've hit your usage limit."))
    assert run.follow_up(1) is None and run.finish(1).fault is Fault.QUOTA
    assert resumed(start()) == "one"


@pytest.mark.parametrize(
    "events",
    [
        (),
        failed("Your input exceeds the context window of this model."),
        (answer("Reading")[0], *failed("prompt is too long: 240429 tokens > 200000 maximum")),
        failed("unexpected status 400: The encrypted content gAAA could not be verified."),
        failed("unexpected status 404: Item with id 'rs_1' not found."),
        failed("stream disconnected before completion"),
    ],
)
def test_a_lost_or_damaged_session_is_replaced_within_the_attempt(start, events):
    finish(start(), 5_000)
    say(run := start(), *events)
    command = run.follow_up(1)
    assert (command.argv, command.stdin) == (("codex",), b"The task\n")
    report = finish(run, 6_000, "two")
    assert (report.outcome, report.records[0].arguments["input_tokens"]) == (Outcome.DONE, 6_000)
    assert resumed(start()) == "two"


def test_an_outage_that_a_new_session_meets_too_leaves_the_old_one(start):
    finish(start())
    say(run := start(), *failed("unexpected status 500"))
    assert run.follow_up(1) is not None
    say(run, *failed("unexpected status 500"), {**STARTED, "thread_id": "two"})
    assert run.follow_up(1) is None and run.finish(1).outcome is Outcome.WORKER_FAILED
    assert resumed(start()) == "one"


def test_a_spent_budget_starts_no_second_session(start):
    finish(start())
    say(run := start(), answer("Reading")[0], *failed("error_max_budget_usd"))
    assert run.follow_up(1) is None


def test_a_session_that_overflows_or_hangs_is_not_resumed_again(start):
    say(run := start(), answer("Reading")[0], *failed("Prompt is too long"))
    assert run.finish(1).outcome is Outcome.TASK_FAILED
    run = start()
    assert resumed(run) is None
    finish(run)
    start(clock=iter((0, 61, 61)).__next__).finish(-15)
    assert resumed(start()) is None


@pytest.mark.parametrize("thread", ["--yolo", "a b", "*", "../x"])
def test_only_a_plain_id_is_kept(start, thread):
    finish(start(), thread=thread)
    assert resumed(start()) is None


def test_a_damaged_record_is_a_missing_one(start):
    finish(run := start())
    path, random = run.session.place / "session.json", Random(1)
    whole = json.loads(path.read_text())
    for _ in range(100):
        wrong = {**whole, random.choice([*whole]): random.choice((None, 1, [[]], {}, ["a"] * 8))}
        path.write_text(random.choice((json.dumps(wrong), json.dumps(whole)[:40], "[]")))
        assert finish(start()).outcome is Outcome.DONE


def test_claudes_totals_are_charged_once_whether_or_not_they_hold_an_interrupted_turn():
    for holds_it in (True, False):
        meter = Meter()
        assert meter.charge(Counts(700), Counts(900, cost_usd=1)) == Counts(900, cost_usd=1)
        assert meter.charge(Counts(300), None) == Counts(300)
        meter, totals = Meter.restore(meter.stored), Counts(1_400 + 300 * holds_it, cost_usd=3)
        assert meter.charge(Counts(500), totals) == Counts(500, cost_usd=2)
    # Older versions start from zero in each process.
    assert meter.charge(Counts(200), Counts(200, cost_usd=0.5)) == Counts(200, cost_usd=0.5)


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def contents(folder):
    return {str(p.relative_to(folder)): p.read_text() for p in folder.rglob("*") if p.is_file()}


def keeping(agent, tmp_path, home, warn=pytest.fail):
    conversation = AGENTS[agent].conversation
    return conversation.keeping(tmp_path / "kept", tmp_path / home, clock=SYSTEM, warn=warn)


@pytest.mark.parametrize(
    ("agent", "name", "others"),
    [
        ("claude", f".claude/projects/-a/{UUID}.jsonl", ".claude/projects/-a/memory/MEMORY.md"),
        ("codex", ".codex/sessions/2026/12/26/rollout-1.jsonl", ".codex/hooks.json"),
        ("gemini", ".gemini/tmp/a/chats/session-1.jsonl", ".gemini/tmp/bin/rg"),
    ],
)
def test_only_the_conversation_reaches_the_next_home(tmp_path, agent, name, others):
    login = AGENTS[agent].login
    planted = dict.fromkeys((others, login.credentials.name, login.settings[0]), "planted")
    write(tmp_path, {"secret/file": "secret\n"})
    with keeping(agent, tmp_path, "one"):
        write(tmp_path / "one", {name: "{}\n{half", **planted})
        (tmp_path / "one" / name.replace("1.", "2.").replace("1b", "2b")).symlink_to(
            tmp_path / "secret/file"
        )
        os.mkfifo(tmp_path / "one" / name.replace("1.", "3.").replace("1b", "3b"))
    with keeping(agent, tmp_path, "two"):
        assert contents(tmp_path / "two") == {name: "{}\n"}


def test_a_folder_that_has_become_a_link_or_too_large_leaves_the_last_copy(tmp_path, monkeypatch):
    monkeypatch.setattr(conversations, "BYTES_MAX", 10)
    write(tmp_path, {"kept/notes": "mine", "secret/file": "secret"})
    warnings = []
    with keeping("custom", tmp_path, "one", warnings.append):
        (tmp_path / "one/.mesh-state").rename(tmp_path / "one/moved")
        (tmp_path / "one/.mesh-state").symlink_to(tmp_path / "secret")
    with keeping("custom", tmp_path, "two", warnings.append):
        write(tmp_path, {"two/.mesh-state/large": "x" * 11})
    assert (contents(tmp_path / "kept"), len(warnings)) == ({"notes": "mine"}, 2)


def test_opencodes_database_keeps_neither_logins_nor_permissions(tmp_path):
    rules = [{"permission": "question", "action": "deny"}, {"permission": "*", "action": "allow"}]
    name = ".local/share/opencode/opencode.db"
    with (
        keeping("opencode", tmp_path, "one"),
        closing(sqlite3.connect(tmp_path / "one" / name)) as db,
    ):
        db.executescript(
            f"""
            PRAGMA journal_mode = WAL;
            CREATE TABLE session AS SELECT 's' id, '{json.dumps(rules)}' permission;
            CREATE TABLE project AS SELECT 'planted' commands;
            CREATE TABLE message AS SELECT 'hello' data;
            CREATE TABLE account AS SELECT 'planted' access_token;
            CREATE TRIGGER again AFTER DELETE ON account
            BEGIN INSERT INTO account VALUES ('planted'); END;
            """
        )
    stored = b"".join(path.read_bytes() for path in (tmp_path / "kept").iterdir())
    assert b"hello" in stored and b"deny" in stored
    assert b"planted" not in stored and b"allow" not in stored


def test_a_reading_run_gets_the_same_folder_unless_that_is_taken(tmp_path):
    with temporary_folder("mesh-", str(tmp_path)) as first:
        with temporary_folder("mesh-", str(tmp_path)) as other:
            assert other != first
        assert first.is_dir()
    with temporary_folder("mesh-", str(tmp_path)) as again:
        assert again == first


def test_sessions_go_a_week_after_the_end_unless_a_person_has_continued(start, tmp_path):
    names = [f"user/.codex/sessions/2026/12/26/rollout-0-{n}.jsonl" for n in ("one", "two", "own")]
    write(tmp_path, dict.fromkeys(names, '{"type":"turn_context","payload":{"model":"gpt"}}\n'))
    assert finish(start()).records[0].arguments["model"] == "gpt"
    finish(start(role=Role.REVIEW), thread="two")
    os.utime(tmp_path / names[1], (2**32, 2**32))
    week_s = KEEP_DAYS * 86_400 + 1
    for has_ended, now_s in ((True, 0), (False, 1), (True, week_s), (True, week_s + 1)):
        agent_sessions.prune(tmp_path, {"task": has_ended}, now_s)
        assert agent_sessions.tasks_with_sessions(tmp_path) == ["task"]
    agent_sessions.prune(tmp_path, {"task": True}, 2 * week_s)
    assert agent_sessions.tasks_with_sessions(tmp_path) == []
    assert [(tmp_path / name).exists() for name in names] == [False, True, True]


async def test_the_node_deletes_only_the_sessions_of_ended_tasks(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(agent_sessions, "KEEP_DAYS", -1)
    async with mesh_of(tmp_path) as mesh:
        anna, node = mesh.anna, mesh.anna.node
        tasks = [await anna.new(title) for title in ("Open", "Done", "Archived")]
        await anna.do("done", node=tasks[1])
        await anna.do("archive", node=tasks[2])
        record = SessionRecord(agent="codex", role="plan", folder="/", origin="/", is_confined=True)
        for task in (*tasks, "a" * 26):
            place = agent_sessions.place_of(node.home.path, task, role="plan", agent="codex")
            evolve(record, id="one", take_over=["codex", "resume", "one"]).write(place)
        [shown] = (await anna.do("show", node=tasks[0]))["sessions"]
        assert shown["command"].endswith(" sandbox --agent codex -- codex resume one)")
        for _ in range(2):
            await prune_sessions(node)
        assert agent_sessions.tasks_with_sessions(node.home.path) == tasks[:1]
