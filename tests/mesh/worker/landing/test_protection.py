"""`--protect` holds changes to some paths for a person."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import UsageError
from mesh.worker.landing.settings import GitSettings
from tests.cli.machine import Machine
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.projects import clone, landed_titles, sh

pytestmark = [pytest.mark.integration, pytest.mark.full]


@pytest.mark.parametrize("side", ["worker", "lander"])
def test_a_change_to_protected_files_waits_for_a_person(
    worker: Workers, origin: Path, side: str
) -> None:
    author, lander = (
        worker(name, branch="main", protect=("ci/**, shared",) if name == side else ())
        for name in ("worker", "lander")
    )
    scripts = {"Added": "mkdir ci; echo x > ci/run", "Moved": "git mv shared b", "Free": "touch a"}
    tasks = {title: author.client.new(title) for title in scripts}
    for title, script in scripts.items():
        author.do(tasks[title], script)
    lander.land()
    assert landed_titles(origin) == ["Free"]
    person = author.client.nodes.client()
    assert {item["title"]: item["held"] for item in person.call("review", {})} == {
        "Added": "it changes protected files: ci/run",
        "Moved": "it changes protected files: shared",
    }
    person.call("review", {"node": tasks["Added"], "approve": True})
    person.call("review", {"node": tasks["Moved"], "reject": "Leave it."})
    lander.land()
    assert landed_titles(origin) == ["Free", "Added"]


def test_a_pattern_outside_the_repository_is_refused() -> None:
    with pytest.raises(UsageError):
        GitSettings(branch="main", protect=("../x",))


def test_a_named_worker_obeys_its_plan_and_the_repositorys_protected_paths(
    running: Machine, origin: Path
) -> None:
    folder = clone(origin, "shop")
    sh(folder, "git config mesh.protect ui/theme")
    running.ok("plan", "add", "--agent", "ada: ui/**, shared", "--no-delete")
    scripts = ["touch ui/a", "touch billing", "rm shared", "touch ui/theme"]
    for priority, script in enumerate(scripts):
        running.ok("create", script, "-p", str(priority), "--set", "max_retries=0")
    agent = ("sh", "-c", 'mkdir -p ui; eval "$MESH_TASK_TITLE"')
    work = ("work", "--session", "ada", "--until-empty")
    assert running.run(*work, "--protect", "x", "--", *agent, cwd=folder).returncode == 2
    assert running.run(*work, "--land", "main", "--", *agent, cwd=folder).returncode == 0
    tasks = running.ok("list", "--kind", "task", "-p", "1", "-p", "2", "-p", "3")
    assert [task["stage"] for task in tasks] == ["failed", "failed", "review"]
    assert landed_titles(origin) == ["touch ui/a"]
    assert running.run(*work, "--", "true", cwd=folder).returncode == 0


def test_a_lander_is_appointed_from_the_command_line(running: Machine, origin: Path) -> None:
    folder, name = clone(origin, "shop"), running.ok("status")["name"]
    assert running.run("land", "main", "--appoint", name, cwd=folder).returncode == 2
    appointed = running.ok("land", "main", "--via", "mesh", "--appoint", name, cwd=folder)
    assert appointed["needs_take_over"] is False
