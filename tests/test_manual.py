"""
Run the `sh` blocks of the first use and of some guides as written, with real nodes on loopback.

A block that starts with `# On the second machine` uses a second home. The tests check the resulting
state, not the printed text.
"""

import re

import pytest

from tests import manual
from tests.cli.machine import ROOT
from tests.mesh.worker.git.projects import landed_titles
from tests.reader import BLOCK, Reader, reader
from tests.released.mixed import converge

__all__ = ["reader"]


pytestmark = [pytest.mark.full, pytest.mark.integration]

FIRST_USE = "start/first-night.md"
WITHOUT_AGENT = "## Without a repository or an agent"


@pytest.mark.timeout(300)
def test_the_quickstart_lands_a_task_and_adds_a_machine(reader: Reader) -> None:
    origin, page = reader.make_shop(), manual.page(FIRST_USE, end="## Leave it for a night")
    for block in BLOCK.findall(page):
        reader.type_in_shop(block)
    assert landed_titles(origin) == ["Add a /health endpoint, with a test"]
    assert reader.second.ok("link", cwd=reader.folder / "second-shop")["title"] == "shop"


def test_the_quickstart_completes_all_its_tasks_on_two_machines(reader: Reader) -> None:
    reader.follow(FIRST_USE, WITHOUT_AGENT)
    tasks = reader.first.ok("list", "--kind", "task")
    assert [task["status"] for task in tasks] == ["completed"] * 5
    result = reader.first.ok("show", "/Website/Publish")["result"]
    assert result["text"].strip() == "finished Publish"
    assert "server" in result["by"]
    converge(reader.second, reader.first)


def test_the_guides_to_queries_triggers_and_plans_run(reader: Reader) -> None:
    reader.type("mesh init --name acme; mesh up; mesh create Urgent -p 0; mesh create Later -p 4")
    reader.follow("reference/tasks/queries.md")
    reader.follow("reference/tasks/triggers.md", end="## Event filters")
    reader.follow("reference/tasks/gates.md", "## Plans")
    assert [task["title"] for task in reader.first.ok("view", "show", "urgent")] == ["Urgent"]
    assert len(reader.first.ok("trigger", "list")) >= 4
    assert [plan["phase"] for plan in reader.first.ok("plan", "show")] == ["build"]


def test_the_guide_to_workers_runs(reader: Reader) -> None:
    reader.type("mesh init --name acme; mesh up")
    reader.follow(
        "reference/tasks/workers.md", "### Naming an agent or a command", "## The command"
    )
    assert reader.first.ok("logs", "/Report")["text"] == "50% halfway\nwrote Report\n"


def test_the_reference_on_budgets_runs(reader: Reader) -> None:
    reader.type("mesh init --name acme; mesh up")
    reader.follow("reference/tasks/budgets.md")
    shown = reader.first.ok("show", "/Shop/Login")
    assert shown["budgets"][0]["used"] == {"runs": 1, "tokens": 52_900, "cost_usd": 0.31}


def test_the_guide_to_files_runs(reader: Reader) -> None:
    reader.type("mesh init --name acme; mesh up")
    reader.follow("reference/tasks/files.md")
    assert (reader.folder / "results" / "timings.txt").read_text() == "42 ms\n"
    assert [file["state"] for file in reader.first.ok("file", "list", "Benchmark")] == ["deleted"]


def test_the_readme_lands_a_task_and_shows_the_uses_of_several_machines(reader: Reader) -> None:
    origin, page = reader.make_shop(), (ROOT / "README.md").read_text()
    reader.type_in_shop(re.sub(r"(?m)^cd .*\n", "", BLOCK.findall(page)[1]))
    assert landed_titles(origin) == ["Add a /health endpoint, with a test"]

    uses = page.partition("| To | Run |")[2].partition("\n\n")[0]
    # A join without a ticket needs mDNS, and the simulation runs in the test of its guide.
    ask, approve, invite, join, create, up, steal, sim = re.findall(r"`(mesh [^`]+)`", uses)
    assert (ask, approve) == ("mesh join", "mesh approve")
    assert f"$ {sim}\n" in manual.page("guides/simulate-partitions.md")
    reader.type(invite)
    reader.type(f"# On the second machine\n{join}\nmesh down\n{create}\n{up}\n{steal}")
    converge(reader.second, reader.first)
    assert reader.first.ok("show", "/Fix the typo")["kind"] == "task"
