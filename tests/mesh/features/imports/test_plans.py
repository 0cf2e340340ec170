"""`mesh import list --in-order`: steps become prerequisites, and criteria stay criteria."""

from __future__ import annotations

import random
from graphlib import TopologicalSorter

import pytest

from mesh.core.errors import UsageError
from mesh.features.imports.lists import read_list
from tests.mesh.features.imports.plans import CODE, MERGED_STORY, PLAN, STORY, TEST_FIRST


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


@pytest.mark.parametrize("is_by_heading", [False, True])
def test_any_plan_keeps_all_its_text_and_has_no_cycle(is_by_heading):
    for seed in range(300):
        rng, lines = random.Random(seed), ["- [ ] T100 first"]
        for n in range(101, 125):
            indent, mark = "  " * rng.randrange(3), rng.choice(["", " [P]"])
            box, heading = f"{indent}- [{rng.choice('   x>')}]", "#" * rng.randint(1, 3)
            forms = [f"{box} T{n}{mark}", f"{box}{mark}", heading + mark, indent, f"{indent}-"]
            lines += [f"{rng.choice(forms[2:])} Exit criteria"] * (rng.random() < 0.15)
            lines.append(f"{rng.choice(forms)} <{n}>")
        lines[0] += " (depends on T125)" * (seed % 2)
        text = "\n".join([*lines, "# End", "- [ ] T125 last"])
        items = read_list(text.encode(), "a.md", in_order=True, by_heading=is_by_heading).items
        kept = repr([(item.title, item.fields) for item in items])
        assert all(f"<{n}>" in kept for n in range(101, 125)), seed
        graph = TopologicalSorter({it.id: [other for _, other in it.links] for it in items})
        for item in items:
            graph.add(item.parent, item.id)
        graph.prepare()


def by_heading(text):
    items = read_list(text.encode(), "plan.md", in_order=True, by_heading=True).items
    return [item for item in items if item.kind == "task"]


def test_a_step_has_the_text_up_to_the_next_box_or_heading():
    heading, first, second = (item.fields["description"] for item in read(TEST_FIRST)[1:4])
    assert heading == "Files: cart.py\n#### Background\nCoins."
    assert (first, second) == (CODE, "Round to five cents.\n- and never up")


@pytest.mark.parametrize("text", [TEST_FIRST, "\ufeff" + TEST_FIRST.replace("\n", "\r\n")])
def test_a_heading_is_one_task_with_all_its_text(text):
    first, second = by_heading(text)
    assert f"### {first.title}\n{first.fields['description']}\n### Task 2" in TEST_FIRST
    assert (first.fields["status"], second.links) == ("pending", [("blocks", first.id)])


@pytest.mark.parametrize(
    ("text", "statuses"),
    [
        ("## A\n- [x] a\n- [-] b\n## B\n- [-] a", {"A": "completed", "B": "cancelled"}),
        ("## A\n- [x] a\n- [>] b\n## Later\n- [ ] a", {"A": "blocked", "Later": "blocked"}),
        ("# P\n- [ ] a\n## B\n- [ ] b\n## Out of scope\n- c", {"a": "pending", "B": "pending"}),
        ("## Task 1\n### Tests\n- [x] a\n### Code\n- [ ] b", {"Task 1": "pending"}),
        ("# P\n## Task 1\n**Step 1**\n## Success criteria\n- [x] a", {"Task 1": "pending"}),
        ("## A\nDone when:\n- [x] a", {"A": "completed"}),
        # ralphex 328: the boxes of an example kept a task open.
        ("## A\n  ```markdown\n  ## B\n  - [ ] b\n  ```\n- [x] a", {"A": "completed"}),
        ("## A\n- [x] a\n```markdown\n```sh\n# B\n- [ ] b\n```\n```", {"A": "completed"}),
        ("## A\n- [x] a\n```text\n```text\n## B\n- [ ] b", {"A": "completed", "B": "pending"}),
    ],
)
def test_which_headings_are_tasks_and_their_states(text, statuses):
    assert {task.title: task.fields["status"] for task in by_heading(text)} == statuses


def test_a_heading_has_the_criteria_of_its_steps():
    (task,) = by_heading("## A\n- [ ] a\n  - Done when:\n    - [ ] x\n### Exit criteria\n- [ ] y")
    assert sorted(task.fields["acceptance_criteria"].splitlines()) == ["- x", "- y"]


@pytest.mark.parametrize(("text", "name"), [("- [ ] a", "a.md"), ("title\na", "a.csv")])
def test_a_file_without_headings_of_tasks_is_refused(text, name):
    with pytest.raises(UsageError):
        read_list(text.encode(), name, in_order=True, by_heading=True)


@pytest.mark.parametrize(
    ("text", "count"),
    [(TEST_FIRST, 1), ("## Out of scope\n- Cheques", 1), ("## Task 1\n- [ ] a", 1), (PLAN, 0)],
)
def test_a_plan_that_may_not_run_as_it_is_read_causes_a_doubt(text, count):
    assert len(read_list(text.encode(), "plan.md", in_order=True).doubts) == count


@pytest.mark.parametrize("is_by_heading", [False, True])
@pytest.mark.parametrize(
    ("text", "line"),
    [
        (STORY, 2),
        ("## Phase 3.2: Tests First (TDD)\n- [ ] T004 POST /users\n## Core\n- [ ] T005 Users", 1),
        ("# A\n## Unit tests\nThey must FAIL.\n- [ ] Totals\n## Cart\n- [ ] Totals", 2),
        (STORY.replace("[ ] T001", "[x] T001"), None),
        (MERGED_STORY, None),
        ("## Implementation\n- [ ] Totals\n## Tests\n- [ ] Totals\n## Docs\n- [ ] Totals", None),
        ("## Tests\n- [ ] Test that a bad login should fail with 401\n## Docs\n- [ ] Login", None),
        ("## Tests first\n- [ ] Test totals\n- [ ] Implement totals\n## Docs\n- [ ] Totals", None),
    ],
)
def test_a_heading_of_tests_before_their_code_causes_a_doubt(text, line, is_by_heading):
    doubts = read_list(text.encode(), "plan.md", in_order=True, by_heading=is_by_heading).doubts
    assert [f"(line {line})" in doubt for doubt in doubts] == ([True] if line else [])


@pytest.mark.parametrize("title", ["Write a failing test", "Add tests for totals (must fail)"])
def test_a_step_of_failing_tests_causes_a_doubt_without_any_heading(title):
    (doubt,) = read_list(f"- [ ] {title}\n- [ ] Totals".encode(), "plan.md", in_order=True).doubts
    assert title in doubt
