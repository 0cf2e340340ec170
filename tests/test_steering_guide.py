"""Type the guide to steering beside a running worker, after a real `mesh setup`."""

import os
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cli.machine import ROOT
from tests.mesh.worker.git.projects import ENVIRONMENT, landed_titles, sh
from tests.reader import Reader, reader
from tests.waiting import wait_until

__all__ = ["reader"]
pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(600)]

AGENT = r"""#!/bin/sh -e
case $(cat) in
  *'DONE: ready'*) echo 'DONE: ready' ;;
  'You are reviewing'*) echo 'APPROVE: It does what was asked.' ;;
  *'stale prices'*) echo 'QUESTION: How fresh?' ;;
  *'Use Redis'*)
    if [ -e paid ]; then echo 'DONE: Added it.'; exit; fi
    if [ -e redis ]; then touch paid; mesh usage record $MESH_TASK_ID --cost 20; fi
    touch redis; sleep 400 ;;
  *'for an hour'*) mesh usage record $MESH_TASK_ID --cost 0.15; touch memory; sleep 400 ;;
  *) mesh usage record $MESH_TASK_ID --cost 0.05 >&2; echo 'QUESTION: For how long?' ;;
esac
"""


def test_each_command_prints_what_the_guide_shows(reader: Reader, monkeypatch) -> None:
    monkeypatch.setattr("tests.cli.machine.RUN_S_MAX", 400)
    origin, shop, mesh = reader.make_shop(), reader.folder / "shop", reader.first
    (agent := reader.folder / "bin/agent").write_text(AGENT)
    agent.chmod(0o755)
    for name, value in {**ENVIRONMENT, "XDG_CACHE_HOME": str(reader.folder / "cache")}.items():
        monkeypatch.setenv(name, value)
    reader.type("mesh setup --yes --agent custom -- agent", "shop")

    def has(stage, runs):
        shown = mesh.ok("show", "/shop/Add a cache")
        return (shown["stage"], len(shown["attempts"])) == (stage, runs)

    def has_file(name):
        folders = re.findall(r"(?m)^worktree (.*)", sh(shop, "git worktree list --porcelain"))
        return any((shop / folder / name).exists() for folder in folders)

    def without_ids(text):
        return re.sub(r"\b[a-z2-7]{8}\b", "ID", text)

    effects = (
        lambda: has("needs_answer", 1),
        lambda: has_file("memory"),
        lambda: has_file("redis"),
        lambda: has("paused", 2),
        lambda: has("ready", 3),
        lambda: has("done", 4),
        lambda: has("needs_answer", 5),
    )
    blocks = re.findall(
        r"(?ms)^```console\n(.*?)^```", (ROOT / "docs/guides/steer-agents.md").read_text()
    )
    with ThreadPoolExecutor() as pool:
        pool.submit(mesh.run, "work", cwd=shop, PATH=f"{agent.parent}:{os.environ['PATH']}")
        try:
            for block, effect in zip(blocks, effects, strict=True):
                reader.type(
                    "\n".join(("exec > ../printed", *re.findall(r"(?m)^\$ (.*)", block))), "shop"
                )
                printed = without_ids((reader.folder / "printed").read_text())
                for line in re.findall(r"(?m)^[^$\n].*", without_ids(block)):
                    assert line in printed
                wait_until(effect, within_s=120)
        finally:
            mesh.run("pause", "/", "--now")
            mesh.run("drain")
    assert landed_titles(origin) == ["Add a cache", 'Revert "Add a cache"']
    assert "redis" not in sh(origin, "git ls-tree main")
