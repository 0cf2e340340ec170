"""A hard budget and the brake stop every role, under the defaults of `mesh setup`."""

from __future__ import annotations

import subprocess

import pytest

from tests.mesh.worker.defaults.shop import proposing

pytestmark = [pytest.mark.netns, pytest.mark.slow, pytest.mark.timeout(900)]

ROLES = ("plan", "work", "review", "judge")
#: The first run of each role spends a dollar, and then holds a lock until it is stopped.
ENDLESS = f"""
hang() {{
  once $ROLE || return
  mesh usage record $ID --cost 1 >> $BOX/usage 2>&1
  flock $BOX/once-$ROLE sh -c "touch $BOX/hangs-$ROLE; sleep 900"; exit
}}
plan() {{ hang; {proposing("cart")}; }}
work() {{ hang; touch cart; echo 'DONE: written'; }}
review() {{ hang; echo 'APPROVE: fine'; }}
judge() {{ hang; echo 'MET: it is there'; }}
"""


@pytest.mark.parametrize("stop", ["brake", "budget"])
def test_a_goal_is_met_after_each_role_was_stopped(shop, stop):
    shop.set_up("--unattended", agent=ENDLESS)
    goal = shop.new("Build a shop", "--breakdown", "--set", "max_retries=0")
    with shop.working():
        for spent, role in enumerate(ROLES, 1):
            shop.until((shop.box / f"hangs-{role}").exists)
            if stop == "brake":
                shop.ok("pause", goal, "--now")
            else:
                shop.ok("budget", "set", goal, "--cost", str(spent), "--hard")
            probe = ["flock", "--timeout", "120", shop.box / f"once-{role}", "true"]
            assert subprocess.call(probe) == 0, (role, (shop.box / "usage").read_text())
            shop.ok(*("resume", goal) if stop == "brake" else ("budget", "remove", goal))
        shop.until(lambda: shop.stage(goal) == "done")
    assert shop.ok("show", goal)["judgement"]["verdict"] == "met"
    assert shop.landed() == ["cart"]
    assert [run.split()[0] for run in shop.runs()] == [role for role in ROLES for _ in range(2)]
