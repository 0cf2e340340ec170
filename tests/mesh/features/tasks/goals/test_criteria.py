"""A criterion reads as met or not met only where its judge has said so."""

from random import Random

import pytest

from mesh.features.tasks.goals.criteria import criteria_in

CRITERIA = "These:\n- It adds `VAT`\n- It adds VAT to fees\n  as well\n3. It is fast"


@pytest.mark.parametrize(
    ("evidence", "verdicts"),
    [
        ("- [ ] **It adds VAT to fees**: no\n- [x] it adds VAT: cart.py:3", [True, False, None]),
        ("- [x] It is faster\n- [x] Speed is fine", [None, None, None]),
        ("```\n- [x] It is fast\n```\n    - [x] It adds VAT", [None, None, None]),
        ("- [ ] It is fast on Linux\n- [x] It is fast on macOS", [None, None, False]),
    ],
)
def test_a_box_counts_only_for_the_criterion_that_it_quotes(evidence, verdicts):
    assert [one["is_met"] for one in criteria_in(CRITERIA, evidence, default=None)] == verdicts


def test_a_text_without_a_list_is_one_criterion():
    assert criteria_in("It works", "", default=True) == [{"text": "It works", "is_met": True}]
    assert criteria_in("", "- [x] Anything", default=True) == []


@pytest.mark.parametrize("seed", range(20))
def test_boxes_in_any_order_among_noise_reach_their_criteria(seed):
    random = Random(seed)
    words = ["it", "adds", "`x`", "größe", "(", "*", "[x", "1."]
    texts = {f"Rule {' '.join(random.choices(words, k=3))} {n}" for n in range(6)}
    wanted = {text: random.choice((True, False, None)) for text in sorted(texts)}
    lines = [f"- [{' x'[met]}] {text}: seen" for text, met in wanted.items() if met is not None]
    lines += (" ".join(random.choices(words, k=4)) for _ in range(5))
    random.shuffle(lines)
    found = criteria_in("\n".join(f"- {text}" for text in wanted), "\n".join(lines), default=None)
    assert {one["text"]: one["is_met"] for one in found} == wanted
