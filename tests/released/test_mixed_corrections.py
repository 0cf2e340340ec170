"""Corrections between a released node and one of this version arrive, or flag the work."""

import sys

import pytest

from tests.mesh.worker.git.projects import ENVIRONMENT, clone, make_origin
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]

#: Its agent counts the lines of its prompt that mention Redis.
COUNTING_WORKER = (
    *("work", "--until-empty", "--land", "main", "--agent", "custom"),
    *("--", "sh", "-c", "grep -c Redis > mentions; echo DONE: made"),
)


def assert_heeded_and_unflagged(task, origin, new, old):
    converge(new, old)
    assert (clone(origin, "reader") / "mentions").read_text() == "1\n"
    for machine in new, old:
        shown = machine.ok("show", task)
        assert (shown["stage"], shown["flags"]) == ("done", [])
        assert not any(name.startswith("_") for name in shown["fields"])


@pytest.mark.slow
def test_a_released_nodes_corrections_count_and_its_workers_work_is_flagged(tmp_path):
    origin = make_origin(tmp_path)
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    with mixed_mesh(tmp_path, "0.3.0") as (new, old):
        told, edited = (new.ok("create", title)["id"] for title in ("Told", "Edited"))
        new.ok("gate", "add", "eyes", "--human")
        converge(new, old)
        # The agent stands in for a person who writes during its run.
        tell = f"{sys.executable} -m cli --home {old.home} --session @ana"
        script = f"touch $MESH_TASK_TITLE; {tell} tell {told} Redis; echo DONE: made"
        words = ("work", "--until-empty", "--land", "main", "--agent", "custom")
        done = old.run(*words, "--", "sh", "-c", script, cwd=clone(origin, "a"), **variables)
        assert done.returncode == 0, done
        old.ok("--session", "@ana", "update", edited, "-d", "Use Redis")
        converge(new, old)
        for task in (told, edited):
            assert "instructions changed" in new.run("show", task).stdout

        assert new.ok("--session", "@ana", "tell", told, "Again", "--now")["effect"] == "returned"
        new.ok("--session", "@ana", "update", told, "-d", "Use Redis")
        converge(new, old)
        assert old.ok("show", told)["stage"] == "ready"
        assert not any(name.startswith("_") for name in old.ok("show", told)["fields"])


def test_a_released_worker_is_given_a_persons_comment_and_its_work_is_not_flagged(tmp_path):
    origin = make_origin(tmp_path)
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    with mixed_mesh(tmp_path, "0.5.0") as (new, old):
        task = new.ok("create", "Cache")["id"]
        new.ok("--session", "@ana", "comment", task, "Use Redis")
        converge(new, old)
        done = old.run(*COUNTING_WORKER, cwd=clone(origin, "a"), **variables)
        assert done.returncode == 0, done
        assert_heeded_and_unflagged(task, origin, new, old)


@pytest.mark.slow
def test_a_released_worker_answers_a_rejection_without_a_flag(tmp_path):
    origin = make_origin(tmp_path)
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    with mixed_mesh(tmp_path, "0.5.0") as (new, old):
        task = new.ok("create", "Cache")["id"]
        new.ok("gate", "add", "eyes", "--human")
        for machine, verdict in (new, ("--reject", "Use Redis")), (old, ("--approve",)):
            converge(new, old)
            folder = clone(origin, f"clone{verdict[0]}")
            done = machine.run(*COUNTING_WORKER, cwd=folder, **variables)
            assert done.returncode == 0, done
            converge(new, old)
            new.ok("--session", "@ana", "review", task, *verdict)
        assert new.run("land", "main", cwd=clone(origin, "lander"), **variables).returncode == 0
        assert_heeded_and_unflagged(task, origin, new, old)
