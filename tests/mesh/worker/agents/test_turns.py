"""Further turns of one run."""

from __future__ import annotations

from mesh.runs.outcomes import Outcome
from mesh.worker.agents.driver import AGENTS
from mesh.worker.agents.jobs import Work
from mesh.worker.agents.run import AgentRun
from mesh.worker.protocols import Command
from tests.mesh.worker.agents.conversing import STARTED, answer, say


def start(agent):
    attempt = {"node": "abcd", "attempt": 1}
    return AgentRun(Command((agent,)), AGENTS[agent], attempt, job=Work("The task\n"))


def test_a_turn_after_an_interruption_continues_the_session_and_decides():
    run = start("codex")
    say(
        run,
        STARTED,
        answer("Reading")[0],
        {"type": "turn.failed", "error": {"message": "interrupted"}},
    )
    run.feed("stdout", '{"type": "item.comp')
    command = run.another_turn("Use tabs")
    assert (command.argv, command.stdin) == (("codex", "resume", "one", "-"), b"Use tabs")
    say(run, STARTED, *answer("DONE: With tabs."))
    assert run.follow_up(0) is None
    assert (run.finish(0).outcome, run.finish(0).text) == (Outcome.DONE, "With tabs.")


def test_an_earlier_verdict_does_not_stand_for_a_later_turn():
    run = start("codex")
    say(run, STARTED, *answer("DONE: With spaces."))
    run.another_turn("Use tabs")
    say(run, STARTED, *answer("Hm."))
    assert b"no verdict" in run.follow_up(0).stdin
    say(run, STARTED, *answer("FAILED: No tabs here."))
    assert run.finish(0).outcome is Outcome.TASK_FAILED


def test_without_a_session_the_agent_gets_the_prompt_and_all_that_it_was_told():
    custom, early, lost = start("custom"), start("codex"), start("codex")
    custom.feed("stdout", "DONE: With spaces.")
    custom.another_turn("Use tabs")
    say(lost, STARTED)
    lost.another_turn("Use tabs")
    lost.feed("stderr", "Error: no rollout found for thread id one\n")
    commands = custom.another_turn("Use more"), early.another_turn("Use tabs"), lost.follow_up(1)
    for command in commands:
        assert len(command.argv) == 1
        assert command.stdin.startswith(b"The task\n") and b"Use tabs" in command.stdin
    assert lost.follow_up(1) is None
