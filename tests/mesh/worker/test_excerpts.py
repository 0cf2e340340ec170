"""A failure's reason starts at the beginning of a line."""

from random import Random

from mesh.core.excerpts import last_lines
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
