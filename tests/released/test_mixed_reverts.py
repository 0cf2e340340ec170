"""The workers of released nodes leave a revert alone, and land its task again afterwards."""

import pytest

from tests.mesh.worker.git.projects import ENVIRONMENT, clone, landed_titles, make_origin, sh
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


@pytest.mark.parametrize("release", ["0.1.0", "0.2.0", "0.3.0"])
def test_a_released_worker_runs_no_command_for_a_revert(tmp_path, release):
    origin, log = make_origin(tmp_path), tmp_path / "ran"
    variables = {**ENVIRONMENT, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    command = ("--", "sh", "-c", f"echo $MESH_TASK_TITLE >> {log}; echo work >> a")
    with mixed_mesh(tmp_path, release) as (new, old):
        clones = {new: clone(origin, "clone-new"), old: clone(origin, "clone-old")}

        def work(machine, *options):
            converge(new, old)
            words = ("work", "--until-empty", *options, *command)
            done = machine.run(*words, cwd=clones[machine], **variables)
            assert done.returncode == 0, done

        task = new.ok("create", "add")["id"]
        work(new, "--land", "main")
        said = new.run("reopen", task, "--revert", "--reason", "Wrong").stdout
        assert f"mesh cancel {task[:8]}" in said
        work(old)
        assert log.read_text() == "add\n"

        if release == "0.1.0":
            work(new, "--land", "main")
        else:
            assert new.ok("land", "main", cwd=clones[new], **variables)["landed"] == 1
            work(old, "--land", "main")
        assert log.read_text() == "add\nadd\n"
        assert landed_titles(origin) == ["add", 'Revert "add"', "add"]
        assert sh(origin, "git show main:a") == "work"
        converge(new, old)
