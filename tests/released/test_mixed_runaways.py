"""A node of the last release starts no task that is beyond the limit on generations."""

import pytest

from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration]


def test_an_old_node_sees_the_question_and_the_resume(tmp_path):
    with mixed_mesh(tmp_path) as (new, old):
        task = head = new.ok("create", "Head")["id"]
        new.ok("resume", head, "--generations", "1")
        agent = {"MESH_SESSION": "@claude-code=1f0c9a2e"}
        for _ in range(2):
            new.ok("claim", task, **agent)
            task = new.ok("create", "Part", "--under", task, **agent)["id"]
        converge(new, old)
        assert old.ok("show", task)["stage"] == "needs_answer"

        new.ok("resume", head)
        converge(new, old)
        assert [it["id"] for it in old.ok("ready")] == [task]
