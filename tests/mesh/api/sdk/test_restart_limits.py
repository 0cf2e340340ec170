"""What a task that restarts has spent, for its limits and in the reports on its batch."""

import pytest

import mesh
from mesh.features.index import subtrees, tallies

pytestmark = pytest.mark.integration


def draft_with(paid):
    def draft(task):
        turn = task.input or 0
        task.step("model", lambda: paid.append(turn) or task.spend(1))
        if turn < 3:
            task.restart(turn + 1)
        return "a draft"

    return draft


def test_only_a_person_begins_the_count_for_a_task_again(m, jobs, node_home):
    paid = []
    m.set_budget(jobs, cost=100, hard=True, per_task=5)
    m.ask("gate_add", name="read", human=True, on=jobs)
    task = m.create("Draft", under=jobs, retries=9)

    def work():
        with mesh.connect(home=node_home) as worker:
            worker.serve(draft_with(paid), under=jobs, replay=True, until_empty=True)

    work()
    m.ask("review", node=task.id, reject="too long")
    work()
    assert paid == [0, 1, 2, 3, 0]

    m.ask("resume", node=task.id)
    work()
    assert paid == [0, 1, 2, 3, 0, 1, 2, 3]
    assert m.show(task).stage == "review"


@pytest.mark.parametrize("is_tallied", [False, True])
def test_the_cost_of_a_task_is_that_of_all_its_parts(m, jobs, monkeypatch, is_tallied):
    if is_tallied:
        monkeypatch.setattr(tallies, "TASKS_MIN", 1)
        # Only a full page of the index gets a tally.
        monkeypatch.setattr(subtrees, "PAGE_ROWS", 2)
    for title in ("a", "b"):
        m.ask("create", title=title, under=jobs, batch="march", batch_size=2)
    m.serve(draft_with([]), under=jobs, replay=True, until_empty=True)

    rows = m.ask("batch_page", under=jobs, batch="march")["rows"]
    report = m.ask("report", node=jobs)
    assert [row["cost_usd"] for row in rows] == [4, 4]
    assert report["batches"][0]["cost_usd"] == report["usage"]["cost_usd"] == 8
    assert {it["id"]: it["estimated_cost_usd"] for it in report["costliest"]} == {
        row["id"]: 4 for row in rows
    }
