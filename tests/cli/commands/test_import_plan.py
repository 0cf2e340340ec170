"""A list that becomes a plan, and is imported again."""

from __future__ import annotations

import pytest

from tests.mesh.features.imports.plans import MERGED_STORY, PLAN, STORY, TEST_FIRST

pytestmark = pytest.mark.integration


def test_a_plan_stays_a_plan_and_repeating_an_import_changes_nothing(running, tmp_path):
    (path := tmp_path / "tasks.md").write_text(PLAN)

    def changes(*options):
        report = running.ok("import", str(path), *options)
        return report["created"] + report["updated"]

    notes = running.run("import", str(path)).stderr
    assert "--in-order" in notes and "Empty carts get 400" in notes
    assert changes("--in-order", "--dry-run") > 0 == changes()
    advice = running.run("import", str(path), "--in-order").stderr
    running.ok(*advice.rpartition(": mesh ")[2].split())
    assert changes("--in-order") == changes() == 0
    (first,) = running.ok("ready")
    running.ok("done", first["id"])
    assert [it["title"][:4] for it in running.ok("ready")] == ["T003", "T004"]


@pytest.mark.full
def test_following_the_advice_leaves_one_task_for_each_heading(running, tmp_path):
    (path := tmp_path / "plan.md").write_text(TEST_FIRST)
    assert "--by-heading" in running.run("import", str(path), "--in-order").stderr
    advice = running.run("import", str(path), "--in-order", "--by-heading").stderr
    running.ok(*advice.rpartition(": mesh ")[2].split())
    assert [task["title"] for task in running.ok("ready")] == ["Task 1: Totals"]

    path.write_text(TEST_FIRST.replace("[ ] **Step 2", "[x] **Step 2"))
    assert running.ok("import", str(path))["created"] == 0
    assert [task["title"] for task in running.ok("ready")] == ["Task 2: Rates"]


def test_following_the_advice_makes_one_task_of_tests_and_their_code(running, tmp_path):
    (path := tmp_path / "tasks.md").write_text(STORY)
    assert "under one heading" in running.run("import", str(path), "--in-order").stderr
    path.write_text(MERGED_STORY)
    advice = running.run("import", str(path), "--by-heading").stderr
    running.ok(*advice.rpartition(": mesh ")[2].split())
    (task,) = running.ok("ready")
    description = running.ok("show", task["id"])["fields"]["description"]
    assert "T001" in description and "T002" in description
