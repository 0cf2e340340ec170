"""`mesh work` is listed, and the runs that its pause spares keep their error."""

import pytest

from tests.cli.commands.web_ui import call, create, node, working  # noqa: F401 - a fixture
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full]


def test_a_broken_worker_is_listed_as_paused_and_its_runs_say_why(node, tmp_path):  # noqa: F811
    tasks = [create(node, f"Page {number}") for number in range(4)]

    def spared():
        runs = (run for task in tasks for run in call(node, "show", node=task)["attempts"])
        return [run for run in runs if run["outcome"] == "released"]

    with working(node, tmp_path, "--", "sh", "-c", "echo npm: not found >&2; exit 127"):
        run, *_ = wait_until(spared, "a released run")
        wait_until(lambda: "has paused: " in node.run("agents", "--workers").stdout, "the pause")
        (worker,) = node.ok("agents", "--workers")
    assert (worker["kind"], worker["state"], worker["jobs"]) == ("mesh work", "paused", 1)
    assert run["cause"] == "error" and "npm: not found" in run["reason"]
