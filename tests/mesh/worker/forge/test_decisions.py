"""What a pull request's state calls for, and what may be written to a forge."""

from __future__ import annotations

import itertools
import re

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from mesh.worker.forge import text
from mesh.worker.forge.decisions import (
    Leave,
    Merge,
    Observation,
    Return,
    Step,
    Update,
    decide,
    step_for,
)
from mesh.worker.forge.protocol import (
    Job,
    MergeState,
    PullRequest,
    Result,
    Review,
    Rules,
    State,
    Verdict,
)
from mesh.worknode.lifecycle.stage import Stage

PULL = PullRequest(
    number=1,
    url="",
    state=State.OPEN,
    author="bot",
    branch="b",
    head="a" * 40,
    base="main",
    body="",
    updated_s=0,
    merge_state=MergeState.CLEAN,
)
FAILED, PENDING = Job(name="test", result=Result.FAILED), Job(name="slow", result=Result.PENDING)
CHANGES = Review(id=1, author="reviewer", verdict=Verdict.CHANGES_REQUESTED, body="")
APPROVAL = evolve(CHANGES, id=2, verdict=Verdict.APPROVED)
STALE = evolve(APPROVAL, is_stale=True)

jobs = st.lists(st.builds(Job, name=st.sampled_from("ab"), result=st.sampled_from(Result)))
reviews = st.builds(
    Review,
    id=st.integers(),
    author=st.sampled_from("xy"),
    verdict=st.from_type(Verdict),
    body=st.just(""),
)
observations = st.builds(
    Observation,
    pull=st.sampled_from([evolve(PULL, merge_state=state) for state in MergeState]),
    rules=st.builds(Rules, approvals=st.integers(0, 2)),
    awaits_ci=st.booleans(),
    is_dequeued=st.booleans(),
    jobs=jobs,
    target_jobs=jobs,
    reviews=st.lists(reviews, max_size=4),
    conflicts=st.sampled_from([(), ("file",)]),
    now_s=st.sampled_from([0, 1e6]),
    is_settled=st.booleans(),
)


@pytest.mark.parametrize(
    ("observed", "expected"),
    [
        ({}, Merge),
        ({"is_settled": False}, Leave),
        ({"pull": evolve(PULL, is_draft=True)}, Leave),
        ({"jobs": [FAILED]}, Return),
        ({"jobs": [FAILED, PENDING]}, Leave),
        ({"jobs": [FAILED, PENDING], "now_s": 601}, Return),
        ({"jobs": [FAILED], "target_jobs": [FAILED]}, Leave),
        ({"jobs": [FAILED], "target_jobs": [evolve(PENDING, name="test")]}, Leave),
        ({"jobs": [FAILED], "target_jobs": [evolve(FAILED, name="other")]}, Return),
        ({"jobs": [evolve(FAILED, result=Result.STOPPED)]}, Leave),
        ({"jobs": [FAILED], "target_jobs": [evolve(FAILED, workflow="other")]}, Return),
        # chdsbd/kodiak 163: the forge accepts a job under another name than the rule's.
        ({"jobs": [evolve(FAILED, result=Result.PASSED)], "rules": Rules(checks=("t",))}, Merge),
        ({"reviews": [evolve(CHANGES, is_heard=False)]}, Merge),
        # renovatebot/renovate 3012 and 2949.
        ({"reviews": [CHANGES, APPROVAL]}, Merge),
        ({"reviews": [APPROVAL, CHANGES]}, Return),
        ({"reviews": [CHANGES, evolve(APPROVAL, author="other")], "seen": ["review:1"]}, Leave),
        ({"reviews": [evolve(CHANGES, author="bot")], "seen": ["review:1"]}, Merge),
        ({"reviews": [APPROVAL], "held": Leave("waits for #1")}, Leave),
        ({"reviews": [CHANGES], "held": Leave("waits for #1")}, Return),
        ({"reviews": [APPROVAL], "rules": Rules(approvals=1, approvers=frozenset("x"))}, Leave),
        ({"reviews": [STALE], "rules": Rules(approvals=1, refuses_stale=True)}, Leave),
        ({"reviews": [STALE], "rules": Rules(approvals=1)}, Merge),
    ],
)
def test_decisions(observed, expected):
    assert isinstance(decide(Observation(**{"pull": PULL, **observed}), merges=True), expected)


@given(observations)
def test_feedback_is_given_once_and_only_a_green_pull_request_merges(seen):
    action = decide(seen, merges=True)
    if isinstance(action, Return):
        action = decide(evolve(seen, seen=action.keys), merges=True)
        assert not isinstance(action, Return)
    if isinstance(action, Merge | Update):
        assert seen.ci == "passed" or (seen.ci == "none" and not seen.awaits_ci)
        assert seen.is_settled and not (seen.conflicts or seen.objectors or seen.is_dequeued)
        assert len(seen.standing(Verdict.APPROVED)) >= seen.rules.approvals
        assert seen.pull.merge_state not in {MergeState.UNKNOWN, MergeState.BLOCKED}
        assert isinstance(action, Update) == (seen.pull.merge_state is MergeState.BEHIND)
    assert not isinstance(decide(seen, merges=False), Merge | Update)


def in_state(state):
    return {"pull": evolve(PULL, merge_state=state)}


PASSED, BLOCKED = evolve(FAILED, result=Result.PASSED), in_state(MergeState.BLOCKED)


@pytest.mark.parametrize(
    ("observed", "words", "needs_person"),
    [
        ({"awaits_ci": True}, "waits for CI", False),
        ({"awaits_ci": True, "head_age_s": 1_801, "own": "abc"}, "`/no-ci abc`", True),
        # Mergifyio/mergify 397: the state is never worked out.
        (in_state(MergeState.UNKNOWN), "the forge to say", False),
        ({**in_state(MergeState.UNKNOWN), "unknown_s": 1_801}, "the forge to say", True),
        # aws/aws-cdk 35203: a required check no longer exists.
        ({**BLOCKED, "rules": Rules(checks=("old",))}, "old, which main requires", False),
        ({**BLOCKED, "rules": Rules(checks=("old",)), "head_age_s": 1_801}, "old, which", True),
        ({**BLOCKED, "rules": Rules(others=("signed commits",))}, "main: signed commits", True),
        (BLOCKED, "a rule of main", True),
        # Mergifyio/mergify 1372: one that lacks its approval must not be next.
        ({**in_state(MergeState.BEHIND), "rules": Rules(approvals=2)}, "2 approvals", True),
        ({**in_state(MergeState.BEHIND), "has_turn": False}, "its turn", False),
        ({**in_state(MergeState.UNSTABLE), "rules": Rules(hides_checks=True)}, "cannot read", True),
        ({"reviews": [evolve(CHANGES, author="a[bot]", is_heard=False)]}, "by a[bot]", True),
        ({"is_dequeued": True}, "merge queue", True),
        ({"rules": Rules(methods=())}, "no method", True),
    ],
)
def test_a_wait_names_its_cause(observed, words, needs_person):
    wait = decide(Observation(**{"pull": PULL, **observed}), merges=True)
    assert words in wait.message and wait.needs_person == needs_person


def test_a_rule_that_cannot_be_read_is_remembered_instead_of_running_ci_again():
    seen = Observation(**BLOCKED, jobs=[PASSED], now_s=100)
    behind = evolve(seen, **in_state(MergeState.BEHIND), seen=decide(seen, merges=True).keys)
    assert isinstance(decide(behind, merges=True), Leave)
    assert decide(evolve(behind, reviews=[APPROVAL]), merges=True) == Update()
    assert not decide(evolve(seen, now_s=1), merges=True).keys


def test_squash_is_preferred_only_where_it_is_allowed():
    for methods, first in ((("merge", "squash"), "squash"), (("merge", "rebase"), "merge")):
        seen = Observation(pull=PULL, rules=Rules(methods=methods))
        assert decide(seen, merges=True, squash=True).methods[0] == first


@pytest.mark.parametrize(
    ("markdown", "shown"),
    [
        ("an open `<!--` here\n\nand more", None),
        ("`` `<!-- a -->` ``", None),
        ("```suggestion\n<!-- a -->\n\n<!--\n```\nmore", None),
        ("- a\n  ~~~\n  <!-- a -->\n  ~~~", None),
        ("an open <!-- here\n\nand --> more", None),
        ("a <!-- `b`\nc --> d", "a  d"),
        ("a\n<!-- b\n\nc", "a\n"),
        ("> - <!-- b\n\nc --> d", "> -  d"),
        ("```\na\n```\n<!-- b -->", "```\na\n```\n"),
        ("`a\n\n<!-- b -->\n\n`", "`a\n\n\n\n`"),
        ("\\`<!-- b -->`", "\\``"),
        ("<div>\n`<!-- b -->`\n</div>", "<div>\n``\n</div>"),
        ("`a\U000e0041`", "`a`"),
    ],
)
def test_only_what_readers_cannot_see_is_removed(markdown, shown):
    assert text.visible(markdown) == (shown or markdown)


@given(st.lists(st.sampled_from(["<!--", "-->", "a", " ", "\n", "`", "<p>", "- "])).map("".join))
def test_a_code_block_arrives_whole_and_a_comment_before_it_does_not(code):
    fence = "`" * (len(code) + 3)
    block = f"\n{fence}\n{code}\n{fence}\nend"
    assert text.visible(f"<!-- hidden -->{block}") == block


def test_conflicts_are_not_rounds():
    seen = Observation(pull=PULL, conflicts=["file"], rounds=3)
    assert not decide(seen, merges=False).asks
    assert decide(evolve(seen, jobs=[FAILED]), merges=False).asks


def test_only_a_merge_completes_a_task_and_nothing_disturbs_an_agent():
    for state, recorded, stage in itertools.product(State, State, Stage):
        step = step_for(state, recorded, stage, is_claimed=False, is_proposed=True)
        assert (step is Step.COMPLETE) == (state is State.MERGED and stage is not Stage.DONE)
        running = step_for(state, recorded, Stage.RUNNING, is_claimed=True, is_proposed=False)
        assert running is Step.NOTHING


WORDS = ["```", "\n", "\r", "@", "me", "#", "7", "GH-", "!", " ", "/issues/", "[skip ci]", "Fixes"]


@given(st.lists(st.sampled_from(WORDS)).map("".join))
def test_a_quoted_text_stays_text(words):
    opening, *lines, fence = text.block(words).split("\n")
    assert opening == f"{fence}text" and not any(fence in line for line in lines)
    for written in ("\n".join(lines), text.title(words, "x")):
        assert not re.search(r"@\w|(#|GH-|!|/issues/)\d|\[skip ci", written)


@pytest.mark.parametrize(
    ("message", "is_changed"),
    [
        ("Fixes #1", True),
        ("resolved: acme/app#12", True),
        ("x\n\nCloses https://github.com/acme/app/issues/3", True),
        ("Add a prefix #1, see #2 and @property", False),
    ],
)
def test_only_closing_references_change_in_a_commit_message(message, is_changed):
    safe = text.without_closing(message)
    assert (safe != message, text.without_closing(safe)) == (is_changed, safe)


def test_the_end_of_a_log_is_its_last_error():
    lines = ["x" * 99, "\x1b[31mFAILED test_a\x1b[0m", "##[error]Exit code 1", *["Clean up"] * 99]
    log = "".join(f"2026-01-01T00:00:00.0000000Z {line}\n" for line in lines)
    assert text.log_end(log, 34) == "FAILED test_a\n##[error]Exit code 1"


def test_feedback_that_is_too_long_says_where_the_rest_is():
    parts = text.parts(["x" * 50_000], "https://forge.example/1")
    assert len(parts) == text.PARTS_MAX and max(map(len, parts)) <= 4_000
    assert "https://forge.example/1" in parts[-1]
