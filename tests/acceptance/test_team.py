"""
The whole story on three hosts: an executive, an implementer and a validator, with scripted agents.

A goal is broken down and approved. Its subtasks pass a plan, a complexity gate and an agent's
review within a budget, in sandboxes, and land through a git server.
"""

from __future__ import annotations

import json
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.acceptance.conftest import Networks
from tests.acceptance.joining import wait_linked
from tests.acceptance.netns import Host
from tests.acceptance.workers import started
from tests.cli.commands.hives import hive
from tests.mesh.worker.git.projects import clone, landed_titles, make_origin, sh
from tests.waiting import wait_until

pytestmark = [
    pytest.mark.netns,
    pytest.mark.slow,
    pytest.mark.timeout(1_200),
    pytest.mark.skipif(not shutil.which("bwrap"), reason="needs bubblewrap"),
]

SUBTASKS = [
    {"title": title, "acceptance_criteria": "It works", "files": files, "after": after}
    for title, files, after in (
        ("price", ["src/price.py"], []),
        ("total", ["src/total.py"], ["price"]),
        ("stray", ["src/stray.py"], []),
        ("delete", ["shared"], []),
        ("complex", ["src/complex.py"], []),
    )
]
#: `total` leaves a note that the reviewer rejects. `stray`, `delete` and `complex` never improve.
AGENT = f"""
prompt=$(cat); mkdir -p src
[ ! -e "$1" ] || {{ echo 'FAILED: this is not a sandbox'; exit; }}
case $prompt in
"You are planning"*) echo '{json.dumps(SUBTASKS)}'; exit;;
"You are reviewing"*"+# draft"*) echo 'REJECT: finish the note'; exit;;
"You are reviewing"*) echo 'APPROVE: it works'; exit;;
esac
case $MESH_TASK_TITLE in
total) test -e src/price.py || exit 1
    case $prompt in *"finish the note"*) echo 'total = 1';; *) echo '# draft';; esac > src/total.py;;
stray) echo 'stray = 1' > src/other.py;;
delete) rm -f shared;;
complex) {{ echo 'def f(x):'; for n in $(seq 9); do echo "    if x == $n: return 1"; done; }} > src/complex.py;;
*) echo 'value = 1' > "src/${{MESH_TASK_TITLE#Task }}.py";;
esac
echo 'DONE: written'
"""  # noqa: E501


@dataclass
class Team:
    executive: Host
    implementer: Host
    origin: Path
    processes: ExitStack

    def decide(self, *arguments: str):
        return self.executive.mesh("--session", "eve", *arguments)

    def tasks(self) -> dict[str, dict]:
        listed = self.executive.call("list", kind="task")
        return {task["title"]: self.executive.call("show", node=task["id"]) for task in listed}

    def wait_for_stages(self, **stages: str) -> dict[str, dict]:
        def are_reached() -> bool:
            now = {title: task["stage"] for title, task in self.tasks().items()}
            return stages.items() <= now.items()

        wait_until(are_reached, f"the stages {stages}", within_s=600)
        return self.tasks()

    def deliver_the_goal(self) -> None:
        goal = self.decide("create", "goal", "--breakdown", "--set", "max_retries=1")["id"]
        self.wait_for_stages(goal="review", price="paused")
        self.decide("review", goal, "--approve")
        tasks = self.wait_for_stages(
            total="done", stray="failed", delete="failed", complex="failed"
        )
        causes = {"stray": "src/other.py", "delete": "shared", "complex": "complexity"}
        for title, cause in {**causes, "total": "finish the note"}.items():
            assert cause in tasks[title]["failure"]
        assert tasks["goal"]["stage"] == "waiting"
        for title in causes:
            self.decide("update", tasks[title]["id"], "--status", "cancelled")
        [budget] = self.wait_for_stages(goal="done")["goal"]["budgets"]
        # The breakdown, two runs of each subtask but `price`, and three reviews.
        assert 13 <= budget["used"]["runs"] < 40

    def landed_files(self) -> set[str]:
        return set(sh(self.origin, "git ls-tree -r --name-only main").split()) - {".gitignore"}


@pytest.fixture
def team(network: Networks, tmp_path: Path) -> Iterator[Team]:
    pytest.importorskip("lizard")
    hosts = anna, ben, cleo = network(["anna", "ben", "cleo"])
    anna.mesh("init", "--name", "acme")
    anna.up()
    for host, role in ((ben, "implementation"), (cleo, "validation")):
        host.mesh("join", anna.mesh("invite", "--role", role)["ticket"], "--name", host.name)
    anna.mesh("restrict", "eve", "--role", "executive")
    origin = make_origin(tmp_path)
    with ExitStack() as processes:
        team = Team(anna, ben, origin, processes)
        team.decide("plan", "add", "--phase", "build: src/**, shared", "--no-delete")
        team.decide("gate", "add", "simple", "--complexity", "5")
        team.decide("gate", "add", "review", "--review", "Look for unfinished work")
        team.decide("budget", "set", "/", "--runs", "40", "--no-hard")
        wait_linked(hosts)
        serve = ("daemon", f"--base-path={tmp_path}", "--export-all", "--enable=receive-pack")
        listen = f"--listen={anna.address}"
        processes.enter_context(started(anna, origin, *serve, listen, prefix=("git",)))
        agent = ("--sandbox", "--agent", "custom", "--", "sh", "-c", AGENT, "sh", str(origin))
        implement = ("--jobs", "2", "--land", "main", "--check", "test -e .gitignore")
        for host, options in ((ben, implement), (cleo, ("--checks",))):
            folder = clone(origin, f"clone-{host.name}")
            sh(folder, f"git remote set-url origin git://{anna.address}/origin.git")
            processes.enter_context(started(host, folder, "work", *options, *agent))
        yield team


def test_the_correct_subtasks_land_and_the_forbidden_ones_do_not(team: Team) -> None:
    team.deliver_the_goal()
    assert landed_titles(team.origin) == ["price", "total"]
    assert team.landed_files() == {"shared", "src/price.py", "src/total.py"}
    assert sh(team.origin, "git show main:src/total.py") == "total = 1"


def test_with_the_bridge_both_sides_take_tasks(team: Team, tmp_path: Path) -> None:
    path = hive(tmp_path / "flow", 2)

    def sql(statement: str) -> list[tuple]:
        with closing(sqlite3.connect(path, timeout=60)) as database, database:
            return database.execute(statement).fetchall()

    ours, theirs = "row-0", "row-1"
    sql(f"UPDATE tasks SET status = 'in_progress', agent_id = 'w' WHERE id = '{theirs}'")
    bridge = ("bridge", "claude-flow", ".", "--share", "100")
    team.processes.enter_context(started(team.implementer, tmp_path / "flow", *bridge))
    team.wait_for_stages(**{f"Task {theirs}": "running"})
    sql(f"UPDATE tasks SET status = 'completed', result = 'theirs' WHERE id = '{theirs}'")

    team.deliver_the_goal()
    tasks = team.wait_for_stages(**{"Task row-0": "done", "Task row-1": "done"})
    wait_until(
        lambda: not sql("SELECT id FROM tasks WHERE status != 'completed'"),
        "both rows",
        within_s=600,
    )
    assert sql("SELECT id FROM tasks ORDER BY id") == [("row-0",), ("row-1",)]
    assert sorted(landed_titles(team.origin)) == [f"Task {ours}", "price", "total"]
    assert team.landed_files() == {"shared", "src/price.py", "src/total.py", f"src/{ours}.py"}
    assert tasks[f"Task {theirs}"]["result"]["text"] == "theirs"
    for row in (ours, theirs):
        assert len(tasks[f"Task {row}"]["attempts"]) == 1
        assert tasks[f"Check: Task {row}"]["result"]["text"].startswith("Approved")
