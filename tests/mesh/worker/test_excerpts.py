"""A failure's reason starts at the beginning of a line."""

from random import Random

import pytest

from cli.output.reporting import brief_message
from mesh.core.excerpts import failure_line, last_lines, telling_line
from mesh.runs.breaker import signature
from mesh.worker.plain import REASON_CHARACTERS_MAX, OutputEnds


def test_the_end_of_any_output_starts_a_line_and_keeps_the_last_word():
    random = Random(1)
    for _ in range(500):
        lengths = (random.choice((0, 1, 5, 20, 200)) for _ in range(random.randint(0, 12)))
        lines = [" ".join(["LINE", *["word"] * length]) for length in lengths]
        size = random.randint(30, 400)
        end = last_lines("\n".join([*lines, "LINE last"]) + "\n", size)
        assert len(end) <= size and end.startswith("LINE") and end.endswith("last")
        assert set(end.split()) <= {"LINE", "word", "last", "…"}


def test_a_command_is_quoted_in_whole_lines():
    ends = OutputEnds()
    for number in range(500):
        ends.add("stdout", f"test number {number} has failed again\n")
        ends.add("stderr", f"test warning {number} is about nothing at all\n")
    assert all(line.startswith("test ") for line in ends.text().splitlines())
    assert REASON_CHARACTERS_MAX * 0.8 < len(ends.text()) <= REASON_CHARACTERS_MAX + 1


def test_a_pointer_gives_way_to_its_error():
    psql = 'exit code 3: started\nERROR:  type "{0}" does not exist\nLINE 1: add {0};\n       ^\n'
    assert telling_line(psql.format("money_")) == 'ERROR:  type "money_" does not exist'
    assert signature(psql.format("money_")) != signature(psql.format("date_"))
    assert telling_line("a.c:1: error: no x\n 1 | x;\n   | ^~") == "a.c:1: error: no x"


def test_the_telling_line_is_the_last_one_if_that_has_words():
    random = Random(1)
    for _ in range(500):
        lines = random.choices(("error: x", "words", "^", "|^~", ""), k=random.randint(1, 12))
        line = telling_line("\n".join(lines))
        assert line == lines[-1] if lines[-1][:1].isalpha() else line in lines


@pytest.mark.parametrize(
    ("assertion", "summary"),
    [
        ("E       assert 3 == 4", "1 failed, 2 passed in 0.03s"),
        ("FAILED tests/test_cart.py::test_total - assert 3 == 4", "make: *** [test] Error 1"),
        ("AssertionError: 3 != 4", "FAILED (failures=1)"),
        ("expect(received).toBe(expected)", "Time: 0.4 s"),
        ("cart_test.go:12: got 3, want 4", "FAIL"),
        ("assertion `left == right` failed", "error: test failed, to rerun pass `--lib`"),
    ],
)
def test_a_failure_is_told_by_its_assertion_and_not_by_the_summary(assertion, summary):
    output = f"`make test` exited with 1:\n{'collecting … ' * 30}\n    {assertion}\n{summary}"
    assert failure_line(output) == assertion
    assert brief_message(output).endswith(" ".join(assertion.split()))
    assert failure_line(f"Errors follow\n{summary}") == summary
