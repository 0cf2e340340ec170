"""Text that a person answers reads as it is."""

from random import Random

import pytest

from mesh.core.visible_text import printable

CONTROLS = "\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069"
MARKS = "\u200e\u200f\u061c"
HEBREW = "להחזיר \u200f30.00\u00a0\u200f₪ ללקוח?"
ARABIC = "هل تريد استرداد ٣٠ دولارًا للطلب ABC\u200e-17؟"
#: What is asked, and what is shown. The web UI is tested with the same cases.
CASES = [
    ("Refund \u202e0003$?", "Refund <U+202E>0003$?"),
    ("Refund \u202e0003$? م", "Refund <U+202E>0003$? م"),
    ("Refund $\u200f00\u200f03?", "Refund $<U+200F>00<U+200F>03?"),
    ("א $00\u200f03.\u061c5", "א $00<U+200F>03.<U+061C>5"),
    (f"{HEBREW}\n\u200f1 2", f"{HEBREW}\n<U+200F>1 2"),
    (ARABIC, ARABIC),
    ("می\u200cخواهم 👩\u200d💻", "می\u200cخواهم 👩\u200d💻"),
]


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
