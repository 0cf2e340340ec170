"""What a resumed session is given, and on which model it runs."""

from __future__ import annotations

from random import Random

import pytest

from mesh.worker.agents.prompt import section
from mesh.worker.agents.resuming import resuming
from mesh.worker.agents.sizing import item
from tests.mesh.worker.agents.attempts import finish, resumed, start
from tests.mesh.worker.agents.conversing import STARTED, answer, say

__all__ = ["start"]
TITLES = ("Acceptance criteria", "Context", "Files", "Work log", "Your folder")


def prompt_of(sections):
    return "# Task\n\n" + "".join(section(*pair) for pair in sections.items())


def test_all_that_is_new_is_sent_and_nothing_stale_stays_in_force():
    random = Random(1)
    for _ in range(500):
        pool = {
            title: [item(random.choice("abc"), f"{title}\n\n## {n}.") for n in range(4)]
            for title in TITLES
        }
        old, new = (
            {title: [it for it in pool[title] if random.random() < 0.7] for title in TITLES}
            for _ in "ab"
        )
        text = resuming(prompt_of(new), prompt_of(old), "task")
        assert "# Task" not in text
        for title in TITLES:
            added, gone = {*new[title]} - {*old[title]}, {*old[title]} - {*new[title]}
            sent = {it for it in pool[title] if it in text}
            if f"## {title}\n" in text:
                assert sent == {*new[title]} != {*old[title]}
            else:
                assert sent == added
                assert title == "Work log" or {it[2] for it in gone} <= {it[2] for it in added}


def test_what_a_person_says_again_is_new():
    once, twice = (prompt_of({"Work log": ["- Answer: Yes"] * count}) for count in (1, 2))
    assert resuming(twice, once, "task").count("Yes") == 1


@pytest.mark.parametrize("doubt", [None, "killed", "other session", "compacted", "corrected"])
def test_a_session_that_may_lack_its_prompt_gets_all_of_it(start, doubt):
    finish(start())
    say(run := start(), STARTED, answer("Reading")[0])
    run.transcript.is_compacted = doubt == "compacted"
    if doubt == "corrected":
        run.another_turn("The title has changed")
    if doubt != "killed":
        finish(run, thread="two" if doubt == "other session" else "one")
    run = start()
    assert resumed(run)
    assert run.command.stdin.endswith(b"\nThe task\n") == bool(doubt)


def run_claude(run, model, **result):
    say(run, {"type": "system", "subtype": "init", "session_id": "s", "model": model})
    say(run, {"type": "result", "result": "QUESTION: Who?", **result})
    run.finish(0)


def test_after_a_fallback_it_returns_to_the_default_model_by_name(start):
    run_claude(start("claude"), "opus[1m]", is_error=True, api_error_status=429)
    run_claude(start("claude", model="haiku"), "haiku")
    run = start("claude")
    assert run.command.argv == ("claude", "--model", "opus[1m]", "--resume", "s")
    assert run.follow_up(1).argv == ("claude",)


def test_without_that_name_a_new_session_starts(start):
    run_claude(start("claude", model="haiku"), "haiku")
    assert resumed(start("claude")) is None
