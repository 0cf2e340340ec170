"""
A run costs what its requests cost.

`recorded/subagents/AGENT.jsonl` has the two runs of `tests/agents/test_bills.py`, at equal requests
and reduced to the keys on usage. Each line has the run, `stdout` or a file, and what was written.
"""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing, nullcontext
from datetime import datetime
from itertools import count
from pathlib import Path
from random import Random

import pytest
import trio

from mesh.features.agents.prices import estimate_micros
from mesh.features.agents.usage import Reported
from mesh.runs.outcomes import Outcome
from mesh.worker.agents.conversations import Conversation
from mesh.worker.agents.driver import PROFILES
from mesh.worker.agents.metering import Counts, Meter
from mesh.worker.agents.transcript import Transcript
from tests.agents.billing import MODELS, price
from tests.agents.model import Tokens
from tests.mesh.worker.agents.attempts import UUID, start
from tests.mesh.worker.agents.conversing import say

__all__ = ["start"]

STEP = Tokens(plain=4_000, output=1_000, read=30_000, written=6_000)
HAIKU, OPUS = "claude-haiku-4-5", "claude-opus-4-8"
TABLES = (
    "project (commands)",
    "session (id PRIMARY KEY, parent_id, permission, model)",
    "message (id PRIMARY KEY, session_id, data, time_created)",
    "part (message_id)",
)


def set_date(monkeypatch, day):
    moment = datetime.fromisoformat(f"{day}T12:00Z")
    monkeypatch.setattr("mesh.features.agents.prices._this_hour", lambda: moment)


def reported(usage):
    cost = usage["cost"] and round(usage["cost"] * 1e6)
    (merged := Reported()).merge({**usage, "cost_micros": cost})
    return merged


def usd(usage):
    """What a hard budget is charged for these arguments of `usage_record`."""
    more = usage.get("priced_tokens"), usage.get("spent", ())
    estimate = trio.run(estimate_micros, reported(usage), *more)
    return usage["cost"] or 0 if estimate is None else estimate / 1e6


def final(run):
    return run.finish(0).records[0].arguments


def note(path, line):
    path.parent.mkdir(parents=True, exist_ok=True)
    if path.suffix == ".jsonl":
        with path.open("a") as file:
            print(json.dumps(line), file=file)
        return
    key, session, parent, data = line
    with closing(sqlite3.connect(path)) as database, database:
        database.execute("PRAGMA synchronous = OFF")
        for table in TABLES:
            database.execute(f"CREATE TABLE IF NOT EXISTS {table}")
        database.execute("REPLACE INTO session VALUES (?, ?, NULL, NULL)", (session, parent))
        database.execute(
            "REPLACE INTO message VALUES (?, ?, ?, 0)", (key, session, json.dumps(data))
        )
        database.execute("INSERT INTO part VALUES (?)", (key,))


def recorded(agent):
    text = (Path(__file__).parent / f"recorded/subagents/{agent}.jsonl").read_text()
    return [json.loads(line) for line in text.splitlines()]


@pytest.fixture
def begin(start, monkeypatch):
    set_date(monkeypatch, "2026-12-29")

    def begin(agent, model=None, free=()):
        transcript = Transcript(model=model, free_models=frozenset(free))
        return start(agent, transcript=transcript, clock=count().__next__)

    return begin


@pytest.mark.parametrize("variant", ["unconfined", "confined", "free subagents"])
@pytest.mark.parametrize("agent", PROFILES)
def test_subagents_a_stop_and_a_resume(begin, tmp_path, monkeypatch, agent, variant):
    is_confined, (main, other) = variant == "confined", MODELS[agent]
    monkeypatch.setattr("mesh.worker.confinement.is_confined", lambda: is_confined)
    free = (other, f"{other}-6", f"anthropic/{other}") if variant == "free subagents" else ()
    each = price(main, STEP, is_cached_for_an_hour=agent == "claude")
    first = (5 if agent == "codex" else 3) * each + (0 if free else 4 * price(other, STEP))
    for number, bill in ((1, first), (2, 2 * each)):
        run, home = begin(agent, free=free), tmp_path / (f"home{number}" if is_confined else "user")
        with run.session.keeping(home) if is_confined else nullcontext():
            for _, name, line in (it for it in recorded(agent) if it[0] == number):
                if name == "stdout":
                    say(run, line)
                else:
                    note(home / PROFILES[agent].conversation.folder / name, line)
            assert usd(run.usage) == pytest.approx(bill)
        usage = final(run)
        assert (usd(usage), usage["partial"]) == (pytest.approx(bill), None)
    assert reported(usage).tokens == 2 * sum(STEP)


def test_codexs_totals_remove_no_subagent_and_other_sessions_add_nothing(begin, tmp_path):
    run, folder = begin("codex"), tmp_path / "user/.codex/sessions"
    for _, name, line in recorded("codex"):
        if name == "stdout":
            say(run, line)
        else:
            note(folder / name, line)
            other = json.dumps([name, line]).replace("01a2c2", "01a2c3")
            note(folder / json.loads(other)[0], json.loads(other)[1])
    assert reported(final(run)).tokens == 11 * sum(STEP)


@pytest.mark.parametrize("agent", PROFILES)
def test_damaged_events_and_files_still_give_a_valid_report(begin, tmp_path, agent):
    random = Random(1)

    def damaged(value):
        if isinstance(value, dict) and random.random() < 0.95:
            return {key: damaged(it) for key, it in value.items()}
        return value if random.random() < 0.9 else random.choice((None, -1, 0.5, "a\0", [], {}))

    for _ in range(5):
        run, folder = begin(agent), tmp_path / "user" / PROFILES[agent].conversation.folder
        for _, name, line in recorded(agent):
            if name == "stdout":
                say(run, damaged(line))
            else:
                note(
                    folder / name, [*line[:3], damaged(line[3])] if ".db" in name else damaged(line)
                )
        assert 0 <= usd(final(run)) < 10


def request(key, model=HAIKU, **usage):
    message = {"id": key, "model": model, "usage": {"input_tokens": 10_000, **usage}}
    return {"type": "assistant", "session_id": UUID, "message": message}


def result(own, total, cost, model=HAIKU):
    models = {model: {"inputTokens": total, "costUSD": cost}}
    usage = {"input_tokens": own}
    return {"type": "result", "usage": usage, "modelUsage": models, "total_cost_usd": cost}


def test_a_resumed_session_that_first_repeats_its_totals_is_not_charged_again(begin):
    say(run := begin("claude"), request("a"), request("b", OPUS))
    assert usd(final(run)) == pytest.approx(0.06)
    run, readings = begin("claude"), []
    for event in (
        result(0, 20_000, 0.06),
        request("c"),
        request("d"),
        result(20_000, 40_000, 0.08),
    ):
        say(run, event)
        readings.append(reported(run.usage).tokens)
    assert readings == [0, 10_000, 20_000, 20_000]
    assert usd(final(run)) == pytest.approx(0.02)


def test_totals_that_hold_any_part_of_the_stopped_turns_charge_nothing_twice():
    for seed in range(200):
        random, meter, totals = Random(seed), Meter(), 0
        for _ in range(8):
            own, is_stopped = random.randrange(1, 100), random.random() < 0.5
            totals += random.randint(0, own) if is_stopped else own
            meter = Meter.restore(meter.stored)
            assert meter.charge(Counts(own), None if is_stopped else Counts(totals)).tokens == own


def test_totals_add_a_compaction_and_the_agents_own_price_stands(begin):
    say(run := begin("claude"), request("a"), result(10_000, 25_000, 0.5))
    usage = final(run)
    assert (usage["input_tokens"], usd(usage)) == (25_000, 0.5)


WRITTEN = {"input_tokens": 0, "cache_creation_input_tokens": 10_000}


@pytest.mark.parametrize(
    ("model", "usage", "cost"),
    [
        (OPUS, {}, 0.05),
        (f"gateway/{OPUS}[1m]", {}, 0.05),
        (OPUS, WRITTEN, 0.0625),
        (OPUS, {**WRITTEN, "cache_creation": {"ephemeral_1h_input_tokens": 10_000}}, 0.1),
        (OPUS, {"speed": "fast"}, 0.1),
        ("global.anthropic.claude-fable-5-v1:0", {}, 0.1),
        ("us.anthropic.claude-haiku-4-5-20251001-v1:0", {}, 0.011),
        (f"{HAIKU}@20251001", {}, 0.01),
        ("gemini-3.1-pro-preview", {"input_tokens": 200_000}, 0.4),
        ("gemini-3.1-pro-preview", {"input_tokens": 220_000, "output_tokens": 1_000}, 0.898),
        ("never-heard-of", {}, 0.0625),
    ],
)
def test_each_request_has_its_own_tariff(begin, model, usage, cost):
    say(run := begin("claude", HAIKU), *(request(key, model, **usage) for key in "aab"))
    assert usd(run.usage) == pytest.approx(2 * cost)


def test_a_price_changes_on_its_date_while_the_node_runs(begin, monkeypatch):
    say(run := begin("claude"), request("a", "gpt-5.6-terra"))
    for day, cost in (("2026-07-29", 0.025), ("2026-07-30", 0.02)):
        set_date(monkeypatch, day)
        assert usd(run.usage) == cost


def test_geminis_auto_costs_what_its_router_and_the_chosen_model_cost(begin, tmp_path):
    line = {"id": "a", "model": "gemini-3.1-pro-preview", "tokens": {"input": 100_000}}
    note(tmp_path / f"user/.gemini/tmp/shop/chats/session-1-{UUID[:8]}.jsonl", line)
    say(run := begin("gemini"), {"type": "init", "session_id": UUID, "model": "auto"})
    assert usd(run.usage) == pytest.approx(0.2)
    models = dict.fromkeys(MODELS["gemini"], {"input_tokens": 100_000})  # noqa: RUF024
    say(run, {"type": "result", "stats": {"input_tokens": 200_000, "models": models}})
    assert usd(final(run)) == pytest.approx(0.23)


def step(key, text=""):
    part = {"messageID": key, "text": text, "cost": 0, "tokens": {"input": 10_000}}
    first = {"type": "step_start", "sessionID": "one", "part": {"messageID": key}}
    return first, {"type": "text", "part": part}, {"type": "step_finish", "part": part}


@pytest.mark.parametrize("agent", ["claude", "opencode"])
@pytest.mark.parametrize("is_free", [False, True])
def test_tokens_at_a_cost_of_zero_are_estimated_unless_they_are_free(begin, capsys, agent, is_free):
    model = f"gateway/{HAIKU}"
    run = begin(agent, model, [model] * is_free)
    # Claude Code invents a price for a local model.
    claudes = request("a", model), result(10_000, 10_000, 3 * is_free, model)
    say(run, *(claudes if agent == "claude" else step("a")))
    usage = final(run)
    assert (usage["cost"], usd(usage)) == ((0, 0) if is_free else (None, 0.01))
    assert usage["input_tokens"] == 10_000
    assert capsys.readouterr().out.count(f"mesh.freeModel {model}") == (not is_free)


@pytest.mark.parametrize(
    ("events", "outcome"), [(3, Outcome.DONE), (2, Outcome.TASK_FAILED), (0, Outcome.TASK_FAILED)]
)
def test_opencode_may_finish_after_an_overflow(begin, events, outcome):
    error = {"name": "ContextOverflowError", "data": {"message": "prompt is too long"}}
    say(run := begin("opencode"), *step("a"), {"type": "error", "error": error})
    say(run, *step("b", "DONE: At last.")[:events])
    assert run.finish(1).outcome is outcome


def test_the_database_is_not_read_while_a_resumed_opencode_starts(begin, monkeypatch):
    events, reads = [it[2] for it in recorded("opencode") if it[:2] == [1, "stdout"]], []
    say(first := begin("opencode"), *events)
    final(first)
    run = begin("opencode")
    monkeypatch.setattr(Conversation, "read", lambda *args, **_: reads.append(args))
    run.feed("stdout", "")
    assert run.transcript.session and not reads
    say(run, events[0])
    assert reads
