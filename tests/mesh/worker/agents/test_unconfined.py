"""Whose tasks an agent takes when nobody has decided on its sandbox."""

import pytest

from tests.cli.machine import LOOPBACK_ONLY

pytestmark = [pytest.mark.full, pytest.mark.integration]

AGENT = ("--agent", "custom", "--", "sh", "-c", 'touch "$MESH_TASK_TITLE"; echo DONE: touched')


def test_it_runs_another_members_task_only_if_told_to(running, machine, tmp_path):
    folder = tmp_path / "files"
    folder.mkdir()
    carl = machine("carl")
    carl.ok("join", "--name", "carl", *LOOPBACK_ONLY, MESH_TICKET=running.ok("invite")["ticket"])

    def has_run(member, title, *options):
        member.ok("create", title)
        carl.wait_for_sync()
        run = running.run("work", "--until-empty", *options, *AGENT, cwd=folder)
        assert run.returncode == 0, run
        return (folder / title).exists()

    assert not has_run(carl, "foreign")
    assert "--trust" in running.run("why", "/foreign").stdout
    assert has_run(running, "own")
    assert has_run(carl, "trusted", "--trust", "carl")
    assert has_run(carl, "chosen", "--no-sandbox")
