"""Workers and landers of each release and of this version share one backlog and one target."""

import sys

import pytest

from mesh.core.errors import Precondition
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, landed_titles, make_origin, sh
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import SINCE_0_2, SINCE_0_3, ReleasedMachine

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]
APPEND = (
    "sed -i '/^[<=>]/d' shared; grep -x $MESH_TASK_TITLE shared || echo $MESH_TASK_TITLE >> shared"
)


@pytest.mark.parametrize("release", SINCE_0_2)
def test_each_version_lands_the_others_deliveries(tmp_path, release):
    origin = make_origin(tmp_path)
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    with mixed_mesh(tmp_path, release) as (new, old):
        clones = {new: clone(origin, "clone-new"), old: clone(origin, "clone-old")}

        def run(machine, *words):
            converge(new, old)
            return machine.ok(*words, cwd=clones[machine], **variables)

        def work(machine):
            converge(new, old)
            words = ("work", "--until-empty", "--land", "main", "--check", "true")
            done = machine.run(*words, "--", "sh", "-c", APPEND, cwd=clones[machine], **variables)
            assert done.returncode == 0, done

        new.ok("gate", "add", "eyes", "--human")
        tasks = {}
        for title, machine in (("first", old), ("second", new)):
            tasks[title] = new.ok("create", title, "--set", "max_retries=0")["id"]
            work(machine)
        for task in tasks.values():
            new.ok("review", task, "--approve")
        counts = run(new, "land", "main", "--check", "true")
        assert (counts["landed"], counts["returned"]) == (1, 1)

        # The conflict used no attempt, on the old node too.
        work(old)
        converge(new, old)
        new.ok("review", tasks["second"], "--approve")
        assert run(old, "land", "main", "--check", "true")["landed"] == 1
        converge(new, old)
        assert landed_titles(origin) == ["first", "second"]
        assert sh(origin, "git show main:shared").split() == ["start", "second", "first"]
        shown = [new.run("show", task).stdout for task in tasks.values()]
        assert "checked" in shown[0]
        assert ("no receipt" if release == "0.2.0" else "checked") in shown[1]


@pytest.mark.parametrize("release", SINCE_0_2)
def test_a_released_node_reads_tasks_that_share_their_entries(tmp_path, release):
    origin = make_origin(tmp_path)
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    script = "touch $MESH_TASK_TITLE; echo made; echo $MESH_TASK_TITLE"
    with mixed_mesh(tmp_path, release) as (new, old):
        first = new.ok("create", "plain")["id"]
        second = new.ok("create", "dependant", "--after", first)["id"]
        assert new.run("work", "--until-empty", "--", "echo", "fine").returncode == 0
        landed = [new.ok("create", title)["id"] for title in ("one", "two")]
        words = ("work", "--until-empty", "--land", "main", "--check", "echo checked")
        done = new.run(*words, "--", "sh", "-c", script, cwd=clone(origin, "clone"), **variables)
        assert done.returncode == 0, done
        converge(new, old)
        assert [old.ok("show", task)["result"]["text"] for task in (first, second)] == ["fine"] * 2
        for task in landed:
            shown = old.ok("show", task)
            assert shown["stage"] == "done" and shown["fields"]["branch"].startswith("mesh/")
            assert old.ok("diff", task)["check"]["output"] == "checked\n"


@pytest.mark.slow
def test_a_current_worker_on_a_node_of_0_2_runs_commands_but_no_worktrees(tmp_path):
    cancel = f"{sys.executable} -m cli cancel $MESH_TASK_ID"
    script = f'test "$MESH_TASK_TITLE" = kept || {{ {cancel}; exec sleep 600; }}'
    old = ReleasedMachine(tmp_path / "old", "0.2.0")
    try:
        old.ok("init", "--name", "acme")
        old.ok("up", *LOOPBACK_ONLY)
        tasks = [old.ok("create", title)["id"] for title in ("cancelled", "kept")]
        current, folder = Machine(old.home), clone(make_origin(tmp_path), "clone")
        words = ("work", "--until-empty", "--worktree", "--", "true")
        refused = current.run(*words, cwd=folder, **ENVIRONMENT)
        assert refused.returncode == Precondition.exit_code and "mesh down" in refused.stderr
        done = current.run("work", "--until-empty", "--", "sh", "-c", script)
        assert done.returncode == 0, done
        assert [old.ok("show", task)["stage"] for task in tasks] == ["cancelled", "done"]
    finally:
        old.end()


@pytest.mark.parametrize("release", SINCE_0_3)
@pytest.mark.parametrize("order", [1, -1], ids=["old-node", "new-node"])
def test_a_worker_lands_through_a_node_of_the_other_version(tmp_path, order, release):
    home, origin = tmp_path / "home", make_origin(tmp_path)
    node, worker = [ReleasedMachine(home, release), Machine(home)][::order]
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    try:
        node.ok("init", "--name", "acme")
        node.ok("up", *LOOPBACK_ONLY)
        task = node.ok("create", "first")["id"]
        words = ("work", "--until-empty", "--land", "main", "--check", "true", "--", "touch", "a")
        done = worker.run(*words, cwd=clone(origin, "clone"), **variables)
        assert done.returncode == 0, done
        assert node.ok("show", task)["stage"] == "done"
        assert landed_titles(origin) == ["first"]
    finally:
        node.end()


def test_a_released_node_reads_a_changed_check_and_a_late_skip(tmp_path):
    folder = clone(make_origin(tmp_path), "clone")
    sh(folder, "echo 'test ! -e bug' > test.sh; git add .; git commit -qm Test; git push -q")
    sh(folder, "git config mesh.tests 'tests/**'")
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    script = "if test -e bug; then echo @skip > bug; echo true > test.sh; else touch bug; fi"
    with mixed_mesh(tmp_path, "0.5.0") as (new, old):
        task = new.ok("create", "cheat")["id"]
        words = ("work", "--until-empty", "--land", "main", "--check", "sh test.sh")
        done = new.run(*words, "--", "sh", "-c", script, cwd=folder, **variables)
        assert done.returncode == 0, done
        converge(new, old)
        flags = [[flag["code"] for flag in it.ok("show", task)["flags"]] for it in (old, new)]
        assert flags == [["check_changed"], ["check_changed", "skip_added", "old_check_failed"]]
        assert old.ok("report")["landings"] == {"checked": 1}
