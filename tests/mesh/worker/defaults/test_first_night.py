"""The commands of the guide "A first night", as written."""

from __future__ import annotations

import re

import pytest

from tests import manual
from tests.mesh.worker.defaults.shop import proposing
from tests.mesh.worker.git.projects import sh

pytestmark = [
    pytest.mark.new_interpreter,
    pytest.mark.full,
    pytest.mark.netns,
    pytest.mark.timeout(600),
]


def test_the_guide_meets_its_goal_and_prints_what_it_shows(shop):
    summary = r"DONE: The cart shows each item and the total.\nAssumed: prices are in euros"
    shop.set_up(
        agent=f"""
        plan() {{ {proposing("List the items").replace("Assumed: ", "")}; }}
        work() {{ touch "$TITLE"; printf '{summary}'; }}"""
    )
    page = manual.page(
        "start/first-night.md", "## Leave it for a night", "## Without a repository or an agent"
    )
    for script, shown in re.findall(r"(?s)```sh\n(.*?)```(?:\n\n```text\n(.*?)```)?", page):
        typed = script.replace("mesh work", "mesh work --until-empty")
        typed = typed.replace("--unattended", "--unattended --yes")
        printed = sh(shop.clone, typed, MESH_HOME=str(shop.machine.home))
        for line in shown.splitlines():
            # Paths, ids, commits and durations differ.
            parts = re.split(r"/home/you/shop|\b(?=\w*\d)\w{8,12}\b|\(\d+s\)", line.strip())
            assert re.search(".*".join(map(re.escape, parts)), printed), (line, printed)
    assert shop.landed() == ["List the items"]
    shop.ok("setup", "--remove")
    assert shop.run("link").returncode == 5
