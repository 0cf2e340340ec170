"""Text that a person answers reads as it is."""

from random import Random

import pytest

from mesh.core.visible_text import printable
from tests.cli.hidden_text import CASES

CONTROLS = "\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069"
MARKS = "\u200e\u200f\u061c"


@pytest.mark.parametrize(("asked", "shown"), CASES)
def test_controls_are_spelled_out_and_languages_are_kept(asked, shown):
    assert printable(asked) == shown


def test_no_control_is_left_in_random_text():
    random = Random(0)
    for _ in range(500):
        text = "".join(random.choices(f"{CONTROLS}{MARKS}\x1b\x9b\n a1.אم", k=12))
        shown = printable(text)
        assert set(shown).isdisjoint(f"{CONTROLS}\x1b\x9b")
        assert printable(shown) == shown
