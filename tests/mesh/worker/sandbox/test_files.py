"""A confined command reads and attaches files by their bytes, and its reviewer gets them."""

from __future__ import annotations

import pytest

from tests.mesh.worker.sandbox.site import MARKS

pytestmark = MARKS

AGENT = r"""
set -e; prompt=$(cat)
case $prompt in "You are reviewing"*)
  test $(cat .mesh-files-*/from-agents/shot.png | wc -c) = 3000000
  grep -q NICKEL .mesh-files-*/prices.md; echo 'APPROVE: It matches.'; exit; esac
cp .mesh-files-*/prices.md copied
mesh file get $(echo "$prompt" | sed -n 's/.*(id \([a-z0-9]*\),.*/\1/p') .
head -c 3000000 /dev/urandom > shot.png; mesh attach $MESH_TASK_ID shot.png; rm shot.png
mesh attach $MESH_TASK_ID missing || echo $? > refused
mesh create More --attach copied || echo $? >> refused
echo 'DONE: Looked.'
"""


@pytest.mark.parametrize("tool", ["bubblewrap", pytest.param("srt", marks=pytest.mark.slow)])
def test_files_pass_the_sandbox_both_ways_and_the_node_opens_no_path(site, tool, tmp_path):
    site.use(tool)
    site.start_node()
    (spec := tmp_path / "prices.md").write_text("NICKEL")
    site.machine.ok("gate", "add", "look", "--review", "Compare them")
    task = site.machine.ok("create", "Round", "--attach", str(spec), "--set", "max_retries=0")["id"]
    agent = ("--sandbox", "--agent", "custom", "--", "sh", "-c", AGENT)
    runs = site.work("--worktree", *agent), site.work("--checks", *agent)
    shown = site.machine.ok("show", task)
    assert (shown["stage"], shown["flags"]) == ("done", []), runs
    files = [f"{shown['fields']['branch']}:{it}" for it in ("copied", "prices.md", "refused")]
    assert [site.sh(f"git show {it}", site.clone) for it in files] == ["NICKEL", "NICKEL", "3\n6"]
