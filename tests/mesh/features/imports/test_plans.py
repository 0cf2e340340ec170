"""`mesh import list --in-order`: steps become prerequisites, and criteria stay criteria."""

from __future__ import annotations

import random
from graphlib import TopologicalSorter

import pytest

from mesh.features.imports.lists import read_list

PLAN = """\
# Shop
## Phase 1
- [ ] T001 Model
- [x] T002 Done
- [ ] T003 [P] Form
- [ ] T004 [P] Store
### Checkpoint
**Exit Criteria**:
- [ ] Empty carts get 400
## Phase 2
- [ ] T005 Export (deferred)
- [ ] T006 List
  - [ ] T007 Sort (P)
  - [ ] T008 Page (P)
- [ ] T009 Ship
"""


def read(text):
    return read_list(text.encode(), "tasks.md", in_order=True).items


def needs(text):
    tasks = (item for item in read(text) if item.kind == "task")
    return {int(it.id[1:4]): sorted(int(other[1:4]) for _, other in it.links) for it in tasks}


@pytest.mark.parametrize("text", [PLAN, "\ufeff" + PLAN.replace("\n", "\r\n")])
def test_steps_phases_and_parallel_marks_become_prerequisites(text):
    assert needs(text) == {1: [], 2: [], 3: [1], 4: [1], 9: [6]} | {n: [3, 4] for n in (5, 6, 7, 8)}
    assert read(text)[1].fields["acceptance_criteria"] == "- Empty carts get 400"


def test_without_the_option_boxes_stay_tasks_and_the_likely_criteria_are_named():
    parsed = read_list(PLAN.encode(), "tasks.md")
    assert sum(item.kind == "task" for item in parsed.items) == 10
    assert not any(item.links for item in parsed.items)
    assert parsed.likely_criteria == ["Empty carts get 400"]


def test_a_stated_dependency_on_a_later_step_wins():
    text = "- [ ] T001 a\n- [ ] T002 b (depends on T003)\n- [ ] T003 c\n- [ ] T004 d"
    assert needs(text) == {1: [], 2: [1, 3], 3: [1], 4: [2, 3]}


@pytest.mark.parametrize(
    "text",
    [
        "- [ ] A\n  - Acceptance criteria:\n    - [ ] x\n    - [ ] y\n- [ ] B",
        "- [ ] A\n  - [ ] **Done when:**\n    - [ ] x\n    - [ ] y\n- [ ] B",
        "- [ ] A\n  **Acceptance**:\n  - [ ] x\n  - [x] y\n- [ ] B",
        "## A\nText\n\n**Acceptance Criteria:**\n\n- [ ] x\n- [ ] y\n## More\n- [ ] B",
        "## A\n- detail\n### ✅ Success Criteria\n#### Automated\n- [ ] x\n- [ ] y\n## [ ] B",
        "- [ ] A\n\nDefinition of done:\n- [ ] x\n- [ ] y\n\n**Next steps:**\n- [ ] B",
    ],
)
def test_boxes_below_a_label_are_the_criteria_of_their_step(text):
    tasks = {
        it.title: it.fields.get("acceptance_criteria") for it in read(text) if it.kind == "task"
    }
    assert tasks == {"A": "- x\n- y", "B": None}


def test_an_example_in_a_code_block_is_neither_step_nor_label():
    items = read("- [ ] A\n```\n## Success criteria\n- [ ] x\n```\n- [ ] B")
    assert [item.title for item in items] == ["A", "B"]


def test_a_step_that_mentions_criteria_is_no_label():
    assert len(read("- [ ] Verify the acceptance criteria\n  - [ ] a\n- [ ] Acceptance")) == 3


def test_any_plan_keeps_all_its_text_and_has_no_cycle():
    for seed in range(300):
        rng, lines = random.Random(seed), ["- [ ] T100 first"]
        for n in range(101, 125):
            indent, mark = "  " * rng.randrange(3), rng.choice(["", " [P]"])
            box, heading = f"{indent}- [{rng.choice('   x>')}]", "#" * rng.randint(1, 3)
            forms = [f"{box} T{n}{mark}", f"{box}{mark}", heading + mark, indent, f"{indent}-"]
            lines += [f"{rng.choice(forms[2:])} Exit criteria"] * (rng.random() < 0.15)
            lines.append(f"{rng.choice(forms)} <{n}>")
        lines[0] += " (depends on T125)" * (seed % 2)
        items = read("\n".join([*lines, "# End", "- [ ] T125 last"]))
        kept = repr([(item.title, item.fields) for item in items])
        assert all(f"<{n}>" in kept for n in range(101, 125)), seed
        graph = TopologicalSorter({it.id: [other for _, other in it.links] for it in items})
        for item in items:
            graph.add(item.parent, item.id)
        graph.prepare()
