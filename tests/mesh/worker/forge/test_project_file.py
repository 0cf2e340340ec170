"""A change of the project file that a forge has merged, in a commit that names no task."""

import pytest

from mesh.worker.project.acceptance import Accepted
from mesh.worker.project.changes import examine
from mesh.worker.project.file import PATH

pytestmark = pytest.mark.full


@pytest.mark.parametrize("is_approved", [False, True])
def test_it_is_followed_only_after_an_approval_in_the_mesh(team, is_approved):
    worker = team.worker(git={"protect": (PATH,) * is_approved})
    remote, client = worker.lander.remote, worker.client
    accepted = Accepted({"check": "make test"}, remote.fetch(client))
    task = team.propose(worker, script=f"""mkdir .mesh; echo 'check = "true"' > {PATH}""")
    if is_approved:
        team.person.call("review", {"node": task, "approve": True})
        worker.land()
    team.site.merge(1, "squash")
    for stage in ("landing", "done"):
        assert team.person.stage(task) == stage
        used, notice = examine(remote.repository, client.call, accepted, remote.fetch(client))
        assert (used.values["check"] == "true", notice is None) == (is_approved, is_approved)
        worker.land()
