"""The usage of requests is read from an agent's files once, however those grow."""

from __future__ import annotations

import json
from random import Random

import pytest

from mesh.worker.agents.bill import Bill
from mesh.worker.agents.driver import PROFILES
from mesh.worker.agents.metering import Counts, Meter
from mesh.worker.agents.requests import Requests
from mesh.worker.agents.transcript import Transcript

NOISE = [b"", b"\xff{", b"[1]", b'{"payload": {"info": null}}', b'{"tokens": 1}', b"x" * 999]


def lines(agent: str, number: int) -> list[dict]:
    """One request of 60 fresh, 40 cached and 7 output tokens, as the versions in tests/agents."""
    if agent == "claude":
        usage = {
            "input_tokens": 10,
            "cache_creation_input_tokens": 50,
            "cache_read_input_tokens": 40,
        }
        return [
            {
                "type": "assistant",
                "message": {"id": f"m{number}", "usage": {**usage, "output_tokens": n}},
            }
            for n in (1, 7)
        ]
    if agent == "gemini":
        tokens = {"input": 100, "cached": 40, "output": 2, "thoughts": 5, "total": 107}
        return [{"id": f"m{number}", "tokens": tokens, "model": "gemini-2.5-pro"}] * 2
    usage = {"input_tokens": 100, "cached_input_tokens": 40, "output_tokens": 7}
    totals = {"total_tokens": 107 * number}
    event = {"payload": {"info": {"last_token_usage": usage, "total_token_usage": totals}}}
    return [{"payload": {"usage": usage, "thread_token_usage": totals}}, event, event]


@pytest.mark.parametrize("agent", ["claude", "codex", "gemini"])
def test_each_request_counts_once_in_its_own_turn(agent, tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.worker.agents.requests.LINE_BYTES_MAX", 300)
    for seed in range(20):
        random, requests = Random(seed), Requests(PROFILES[agent].conversation.read_request)
        with (tmp_path / "session").open("w+b", buffering=0) as file:
            # A resumed session repeats its history, in the same file or from its start.
            for last in (4, 8, 12):
                requests.begin_turn()
                if random.random() < 0.3:
                    file.truncate(file.seek(0))
                told = [json.dumps(it).encode() for n in range(last) for it in lines(agent, n)]
                data = b"".join(b"%s\n%s\r\n" % (random.choice(NOISE), line) for line in told)
                while data:
                    data = data[file.write(data[: random.randrange(1, 400)]) :]
                    requests.read("session", file.fileno())
                assert [it.counts for it in requests.turn.values()] == [Counts(60, 40, 7)] * 4, seed


@pytest.mark.parametrize(("totals", "priced"), [(1_000, 1_000), (100, 100)])
def test_a_cost_may_or_may_not_include_a_turn_that_was_stopped(totals, priced):
    meter = Meter()
    meter.charge(Counts(900), None)
    assert meter.charge(Counts(100), Counts(totals, cost_usd=1)).tokens == 100
    assert meter.priced_tokens == priced


@pytest.mark.parametrize(("cached", "least"), [(0, Counts(60, 0, 0)), (20, Counts(0, 40, 0))])
def test_opencodes_request_counts_while_its_tools_run(cached, least):
    transcript, unreported = Transcript(), []
    tokens = {"input": 60, "output": 7, "cache": {"read": cached, "write": cached}}
    for kind in ("step_start", "step_finish") * 2:
        part = {"tokens": tokens} if kind == "step_finish" else {}
        PROFILES["opencode"].read_event(transcript, {"type": kind, "part": part})
        unreported.append(Bill().with_turn(transcript, {}, Meter()).used.less(transcript.own))
    assert unreported == [Counts(0, 0, 0), Counts(0, 0, 0), least, Counts(0, 0, 0)]
