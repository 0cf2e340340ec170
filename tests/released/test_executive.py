"""A node of the last release stays in sync with an executive's checks and with recorded rungs."""

from __future__ import annotations

import pytest

from tests.released.mixed import converge, mixed_mesh
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(300)]
AGENT = 'cat >/dev/null; echo "PAUSE: $MESH_MODEL sees no progress"'


def test_an_executive_pauses_a_goal_beside_an_old_node(tmp_path):
    with mixed_mesh(tmp_path) as (new, old):
        goal = new.ok("create", "Open a shop", "--breakdown")["id"]
        new.ok("gate", "add", "read", "--human")
        new.ok("trigger", "add", "cron", "every 10s", "--template", "executive")
        [check] = wait_until(lambda: new.ok("list", "--under", goal, "--kind", "task"))
        converge(new, old)
        assert [task["id"] for task in old.ok("ready")] == [goal]
        models = "--model", "small", "--escalate", "large"
        agent = "--no-sandbox", "--agent", "custom", *models, "--", "sh", "-c", AGENT
        ended = new.run("work", "--checks", "--until-empty", *agent, cwd=tmp_path)
        assert ended.returncode == 0, ended
        converge(new, old)
        assert [old.ok("show", it)["stage"] for it in (goal, check["id"])] == ["paused", "done"]
        assert "small sees no progress" in new.run("report").stdout
        assert "rung 1: " in new.run("show", check["id"]).stdout
