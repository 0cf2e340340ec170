"""Starting an agent's driver, and feeding it what the agent prints."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from mesh.runs.outcomes import Report
from mesh.worker.agents.driver import AGENTS
from mesh.worker.agents.run import AgentRun
from mesh.worker.protocols import Abort, Command

RECORDED = Path(__file__).with_name("recorded")
STARTED = {"type": "thread.started", "thread_id": "one"}


def start(agent: str, **more: Any) -> AgentRun:
    return AgentRun(Command((agent,)), AGENTS[agent], {"node": "abcd", "attempt": 1}, **more)


def conclude(agent: str, output: str, exit_code: int = 0) -> Report:
    run = start(agent)
    try:
        for at in range(0, len(output), 97):
            run.feed("stdout", output[at : at + 97])
    except Abort as abort:
        return abort.report
    return run.finish(exit_code)


def recorded(agent: str, case: str) -> str:
    return (RECORDED / f"{agent}-{case}.jsonl").read_text(encoding="utf-8")


def result_event(answer: str, **more: object) -> str:
    return json.dumps({"type": "result", "session_id": "s", "result": answer, **more})


def say(run, *events):
    run.feed("stdout", "".join(f"{json.dumps(event)}\n" for event in events))


def answer(text):
    message = {"type": "item.completed", "item": {"type": "agent_message", "text": text}}
    return message, {"type": "turn.completed"}


def converse(run: AgentRun, first: str, second: str, exit_code: int = 0) -> tuple[Command, Report]:
    run.feed("stdout", first)
    question = run.follow_up(0)
    run.feed("stdout", second)
    assert question is not None and run.follow_up(exit_code) is None
    return question, run.finish(exit_code)
