"""The guide to pull requests as written, on a real Gitea, in a clone that `mesh setup` has made."""

from __future__ import annotations

import shlex
import shutil

import pytest

from tests import manual
from tests.mesh.worker.git.projects import sh
from tests.reader import BLOCK, reader
from tests.waiting import wait_until

__all__ = ["reader"]
pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(600)]
AGENT = """case $(cat) in
    'You are reviewing'*) exec echo APPROVE: ok;;
    *'Be warmer'*) tone=warm;;
    *) tone=cool;;
esac
echo $tone > "${MESH_TASK_TITLE##* }"; echo DONE: Added."""


def test_every_task_of_the_guide_is_merged(reader, gitea):
    sh(
        reader.folder,
        f"""
        git clone -q {gitea.git_url} shop; cd shop; git config mesh.forgePoll 0.2
        printf 'test:\\n\\ttrue\\n' > Makefile; git add .; git commit -qm test; git push -q
        git config mesh.pullRequest false
        {"" if shutil.which("bwrap") else "git config mesh.sandbox false"}
        """,
    )
    reader.type(f"mesh setup --yes --agent custom -- sh -c {shlex.quote(AGENT)}", "shop")
    gitea.protect(approvals=1)
    blocks = BLOCK.findall(manual.page("guides/open-pull-requests.md"))

    def follow(count):
        for _ in range(count):
            script = blocks.pop(0).replace("mesh setup", "mesh setup --yes")
            script = script.replace("mesh work", "mesh work --until-empty")
            reader.type(f"export GITEA_TOKEN={gitea.token()}\n{script}", "shop")

    def has_merged(number):
        """Gitea applies a change in the background, and a reader's worker would still run."""
        if not (is_merged := gitea.call("owner", "GET", f"/pulls/{number}")["merged"]):
            reader.type(f"GITEA_TOKEN={gitea.token()} mesh work --until-empty", "shop")
        return is_merged

    follow(3)
    gitea.review("reviewer", 1, "changes", "Be warmer.")
    follow(1)
    gitea.review("reviewer", 1, "approve")
    follow(1)
    wait_until(lambda: has_merged(1), within_s=90)
    assert gitea.git("git show main:greeting") == "warm"
    follow(1)
    assert gitea.pull_numbers() == [1, 2, 3]
    for number in (2, 3):
        gitea.review("reviewer", number, "approve")
    gitea.label(gitea.open_issue("stranger", "Add a search"))
    follow(1)
    wait_until(lambda: has_merged(3), within_s=90)
    assert gitea.git("git show main:coupon main:checkout").split() == ["cool"] * 2
    assert (gitea.pull_numbers(), blocks) == ([1, 2, 3, 5], [])
