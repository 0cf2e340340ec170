"""
Run the `sh` blocks of the first use and of some guides as written, with real nodes on loopback.

A block that starts with `# On the second machine` uses a second home. The tests check the resulting
state, not the printed text.
"""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import manual
from tests.cli.forked import write_launcher
from tests.cli.machine import ROOT, Machine
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, landed_titles, make_origin, sh
from tests.released.mixed import converge

pytestmark = [pytest.mark.full, pytest.mark.integration]

BLOCK = re.compile(r"^```sh\n(.*?)^```", re.MULTILINE | re.DOTALL)
SECOND = "# On the second machine"
FIRST_USE = "start/first-night.md"
WITHOUT_AGENT = "## Without a repository or an agent"


class Reader:
    """A person who types a page's commands on two machines that share a working directory."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.first, self.second = Machine(folder / "first"), Machine(folder / "second")
        command = folder / "bin" / "mesh"
        command.parent.mkdir()
        write_launcher(command, "-m", "cli")

    def type(self, script: str, folder: str = "") -> None:
        machine = self.second if script.startswith(SECOND) else self.first
        environment = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")}
        environment |= {
            "PATH": f"{self.folder / 'bin'}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "MESH_HOME": str(machine.home),
            # A free loopback port, and no mDNS.
            "MESH_PROFILE": "development",
            # A person's claims outlive the shell that made them, as do a named session's.
            "MESH_SESSION": "reader",
        }
        done = subprocess.run(
            ["/bin/sh", "-exc", script],
            cwd=self.folder / folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=180,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr

    def make_shop(self) -> Path:
        """Create a repository with a clone for each machine; return its origin."""
        origin = make_origin(self.folder)
        makefile = r"printf 'test:\n\ttest ! -e bad\n' > Makefile"
        sh(clone(origin, "shop"), f"{makefile}; git add .; git commit -qm t; git push -q")
        clone(origin, "second-shop")
        if shutil.which("bwrap") is None:
            sh(self.folder, "for it in *shop; do git -C $it config mesh.sandbox false; done")
        return origin

    def type_in_shop(self, script: str) -> None:
        """A script stands in for the coding agent, and a worker exits when it has finished."""
        agent = 'grep -q "^You are reviewing" && echo APPROVE: ok || { touch health; echo DONE:; }'
        script = script.replace("mesh setup", f"mesh setup --yes --agent custom -- sh -c '{agent}'")
        script = script.replace("mesh work", "mesh work --until-empty")
        identity = " ".join(f"{name}={value}" for name, value in ENVIRONMENT.items())
        is_second = script.startswith(SECOND)
        export = f"export {identity} XDG_CACHE_HOME={self.folder}/cache"
        self.type(
            f"{SECOND * is_second}\n{export}\n{script}", "second-shop" if is_second else "shop"
        )

    def follow(self, page: str, start: str | None = None, end: str | None = None) -> None:
        blocks = BLOCK.findall(manual.page(page, start, end))
        assert blocks
        for block in blocks:
            self.type(block)


@pytest.fixture
def reader(tmp_path: Path) -> Iterator[Reader]:
    reader = Reader(tmp_path)
    yield reader
    reader.first.end()
    reader.second.end()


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


def test_the_readme_lands_a_task_and_shows_the_four_uses(reader: Reader) -> None:
    origin, page = reader.make_shop(), (ROOT / "README.md").read_text()
    reader.type_in_shop(re.sub(r"(?m)^(pipx|cd) .*\n", "", BLOCK.findall(page)[1]))
    assert landed_titles(origin) == ["Add a /health endpoint, with a test"]

    uses = page.partition("| To | Run |")[2].partition("\n\n")[0]
    join, invite, create, simulate, steal, up = re.findall(r"`(mesh [^`]+)`", uses)
    reader.type(invite)
    reader.type(f"# On the second machine\n{join}\nmesh down\n{create}\n{up}\n{steal}")
    reader.type(simulate)
    converge(reader.second, reader.first)
    assert reader.first.ok("show", "/Fix the typo")["kind"] == "task"
