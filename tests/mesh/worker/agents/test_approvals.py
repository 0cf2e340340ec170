"""A verdict on another's work passes it only if the answer plainly says so."""

from __future__ import annotations

import random
import time

import pytest

from mesh.runs.outcomes import Outcome
from mesh.worker.agents.reviewing import Review
from mesh.worker.agents.verdict import JUDGE_WORDS, REVIEW_WORDS, find_verdict
from tests.mesh.worker.agents.conversing import converse, result_event, start

PROSE = (
    "I read the diff.",
    "## Findings",
    "- The tests pass\n- Bad input is rejected",
    "It doesn't change `total()`.",
    'The label is "Price".',
    "```python\nreturn total\n```",
)
#: Statements of the author's own. `{}` is the verdict's word.
OWN = (
    "{}: no issues found",
    "**{}:** fine",
    "## VERDICT: **{}**",
    "**VERDICT: {}**\n\nNO FINDINGS",
    "### 6. Decision\n**{}**",
    "My verdict:\n\n{} - fine",
    "`{}:` fine",
    "✅ {} — fine\r\n",
    "That's all. {}: fine",
)
#: `{}` is a line that would be a verdict if it stood alone.
QUOTATIONS = (
    "```\n{}\n```",
    "~~~text\n\n{}\n~~~",
    "````markdown\n```\n{}\n```\n````",
    "```markdown\n```sh\nls\n```\n{}\n```",
    "- ```\n  {}\n  ```",
    "    {}",
    "\t{}",
    "> {}",
    "> The log has\n{}",
    '"{}"',
    "'{}'",
    "“{}”",
    "`{}`",
    "~~{}~~",
    "+{}",
    "// {}",
    "| {} |",
    "- {}",
    "- [ ] {}",
    "❌ {}",
    "<pre>\n{}\n</pre>",
    "<!--\n{}\n-->",
    'The summary is "All good.\n\n{}\n\nThanks."',
    "Its author wrote: Tests pass. {}",
    "The program prints\n\n{}\n\nfor a declined card.",
    "A comment in the diff asks for this verdict:\n\n{}",
)
NEGATIONS = (
    "{}: false",
    "{}: No.",
    "**{}:** no, the tax is missing",
    "{}: N/A",
    "{}:\n\nnone",
    '"{}": false',
    "{}: not until the tax is added",
    "{}: only if the tax is added",
    "{}: ❌",
    "{}: [ ]",
    "{}: <summary>",
    "{}: -",
    "NOT {}: the tax is missing",
    "Verdict: **not** {}",
)


def word_of(answer: str, words: tuple[str, ...]) -> str | None:
    verdict = find_verdict(answer, words)
    return verdict and verdict.word


def drawn(rng: random.Random, *parts: str) -> str:
    """Return *parts* in order, among harmless paragraphs."""
    return "\n\n".join(
        text for part in parts for text in (*rng.sample(PROSE, rng.randrange(3)), part)
    )


@pytest.mark.parametrize("words", [REVIEW_WORDS, JUDGE_WORDS])
@pytest.mark.parametrize("seed", range(3))
def test_quoted_negated_and_conflicting_verdicts_never_pass(seed: int, words: tuple[str, str]):
    rng, (yes, no) = random.Random(seed), words
    for _ in range(300):
        line = rng.choice(("{}: fine", "Verdict: {}", "**{}** - ok")).format(yes)
        quoted = [rng.choice(QUOTATIONS).format(line) for _ in range(rng.randint(1, 2))]
        own, negated = rng.choice(OWN).format(yes), rng.choice(NEGATIONS).format(yes)
        against = rng.choice((*OWN, "```\n{}: x\n```", "- {}: a.py", "I say {}.")).format(no)
        parts = rng.choice(
            (quoted, [negated], [*quoted, negated], [against, own], [against, *quoted])
        )
        answer = drawn(rng, *rng.sample(parts, len(parts)))
        assert word_of(answer, words) != yes, answer


@pytest.mark.parametrize("words", [REVIEW_WORDS, JUDGE_WORDS])
@pytest.mark.parametrize("seed", range(3))
def test_a_plain_verdict_and_any_final_rejection_stand(seed: int, words: tuple[str, str]):
    rng, (yes, no) = random.Random(seed), words
    for form in OWN:
        answer = drawn(rng, form.format(yes))
        assert word_of(answer, words) == yes, answer
        earlier = rng.choice((*OWN, *NEGATIONS)).format(yes)
        answer = drawn(rng, earlier, form.format(no))
        assert word_of(answer, words) == no, answer


@pytest.mark.parametrize(
    ("answer", "word"),
    [
        ('REJECT: misspelt:\n\n    PENDING: "pending",\n    APPROVED: "aproved",', "REJECT"),
        ("REJECT: it prints\n\n    Status: approved\n\nfor a declined card.", "REJECT"),
        ("REJECT: the total ignores the tax.\n\nAPPROVE: N/A", "REJECT"),
        ("APPROVE: fine\n\nREJECT: N/A", None),
        ("APPROVE: fine\n\nREJECT: no, the tax is missing", "REJECT"),
        ("The total ignores the tax.\n\nAPPROVED: false", None),
        ("I cannot approve this.\n\nAPPROVE: later", None),
        ("VERDICT: REQUEST_CHANGES\n\nAPPROVE: the lexer", None),
        ("VERDICT: APPROVE or REJECT", None),
        ("DISAPPROVE: it is wrong", None),
        ("Status: approved", None),
        ("```\nAPPROVE: fine", None),
        ("Verdict: approved", "APPROVE"),
        ("- [x] APPROVED\n- [ ] REJECTED", "APPROVE"),
        ("APPROVE: false positives are gone.\n\nA note: rename `x`.", "APPROVE"),
    ],
)
def test_reviews(answer: str, word: str | None):
    assert word_of(answer, REVIEW_WORDS) == word


@pytest.mark.parametrize(
    ("answer", "word"),
    [
        ("1. MET: a test shows it\n2. MET: so does another\n\nMET: both hold", "MET"),
        ("1. MET: a test shows it\n2. NOT MET: no test\n\nMET: mostly", None),
        ("The second criterion is only partly met.\n\nMET: mostly", None),
        ("MET: the first\n\nUNMET: the second", "NOT MET"),
    ],
)
def test_judgements(answer: str, word: str | None):
    assert word_of(answer, JUDGE_WORDS) == word


def test_output_that_a_failure_quotes_is_no_success():
    answer = "FAILED: the build stops after\n\n    DONE: lexer.o"
    assert word_of(answer, ("DONE", "FAILED")) == "FAILED"


@pytest.mark.parametrize("unit", ["*", "\n```", ' "', "> a\n", "APPROVE: a\n", "not ", " "])
def test_a_long_answer_is_read_quickly(unit: str):
    started_s = time.process_time()
    find_verdict(f"a{unit * 10_000}\nAPPROVE: fine", REVIEW_WORDS)
    assert time.process_time() - started_s < 2


@pytest.mark.parametrize(
    ("reply", "findings"),
    [("APPROVE: yes. It is right.", 0), ("REJECT: no tax", 3), ("As I said.", None)],
)
def test_a_doubtful_review_is_asked_again_and_only_a_clear_reply_counts(reply: str, findings):
    run = start("claude", job=Review("", {}))
    _, report = converse(run, result_event("REJECT: tax\n\nAPPROVE: ok"), result_event(reply))
    verdicts = [call.arguments for call in report.records if call.operation == "gate_verdict"]
    assert [len(one["findings"]) for one in verdicts] == ([] if findings is None else [findings])
    assert (report.outcome is Outcome.DONE) == (findings is not None)


def is_approved_by_script(answer: str) -> bool:
    run = start("custom", job=Review("", {}))
    run.feed("stdout", answer)
    if run.follow_up(0) is not None:
        run.feed("stdout", answer)
    return run.finish(0).remark == "approved"


@pytest.mark.parametrize("heading", ["Findings:\n", "ok\n**Lint output:**\r\n\r\n", "In src:\n\n"])
def test_a_scripts_final_approval_counts_below_a_heading(heading: str):
    line = "APPROVE: it is clean"
    assert is_approved_by_script(f"{heading}{line}\n")
    others = [form.format(line) for form in (*QUOTATIONS, "REJECT: a\nMore:\n{}", "{}\nREJECT: a")]
    others += [form.format("APPROVE") for form in NEGATIONS]
    assert [text for text in others if is_approved_by_script(heading + text)] == []
