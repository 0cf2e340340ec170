"""Branches and pull requests on a forge, made by its adapter or by a worker."""

from __future__ import annotations

from mesh.worker.forge.discovery import Location, connect
from tests.mesh.worker.git.projects import sh
from tests.waiting import wait_until

WORK = ("work", "--land", "main", "--until-empty")
BRANCH = "mesh/abcd1234.pr"


def clone_of(site, folder):
    sh(folder, f"git clone -q {site.git_url} clone")
    sh(folder / "clone", f"git config mesh.forgeUrl {site.url}; git config mesh.forgePoll 0.1")
    return folder / "clone"


def adapter(site, user="bot"):
    return connect(Location.parse(site.url), {site.variable: site.token(user)})


def push(site, folder, branch=BRANCH, script="printf 'a\\nb\\n' > file"):
    if not (folder / "clone").exists():
        sh(folder, f"git clone -q {site.git_url} clone")
    return sh(
        folder / "clone",
        f"git checkout -q --detach origin/main; mkdir -p .gitea/workflows; {script}; git add .; "
        f"git commit -qm change; git push -q origin HEAD:refs/heads/{branch}; git rev-parse HEAD",
    )


def propose(forge, branch=BRANCH):
    return forge.create_pull(branch=branch, base="main", title="Título", body="text")


def reaches(team, worker, task, stage):
    wait_until(lambda: (worker.land(), team.person.stage(task) == stage)[1], within_s=90)
