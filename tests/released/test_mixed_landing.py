"""Workers and landers of 0.2.0 and of this version share one backlog and one target."""

import pytest

from tests.mesh.worker.git.projects import ENVIRONMENT, clone, landed_titles, make_origin, sh
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]
APPEND = (
    "sed -i '/^[<=>]/d' shared; grep -x $MESH_TASK_TITLE shared || echo $MESH_TASK_TITLE >> shared"
)


def test_each_version_lands_the_others_deliveries(tmp_path):
    origin = make_origin(tmp_path)
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    with mixed_mesh(tmp_path) as (new, old):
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
        assert "checked" in shown[0] and "no receipt" in shown[1]
