"""A member that the last release has invited for one project gets its records, and all agree."""

import pytest

from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


def test_its_records_give_the_last_release_the_same_state(tmp_path):
    with mixed_mesh(tmp_path) as (new, old):
        project = old.ok("create", "Public", "--kind", "project")["id"]
        theirs, ours = (old.ok("create", it, "--under", project)["id"] for it in ("One", "Two"))
        ticket = old.ok("invite", "--role", "worker", "--under", project)["tickets"][0]
        rent = Machine(tmp_path / "rent")
        try:
            rent.ok("join", ticket, "--name", "rent", *LOOPBACK_ONLY)
            rent.ok("claim", ours, "--session", "ada")
            converge(rent, old)
            converge(new, old)
            for task in (theirs, ours):
                new.ok("tell", task, "Use blue")
            converge(new, old)
            converge(rent, old)

            assert [it["text"] for it in rent.ok("inbox", "--session", "ada")] == ["Use blue"]
            rent.ok("emit", "built")
            converge(rent, old)
            converge(new, old)
            assert "ada at rent" in [it["title"] for it in new.ok("list", "--kind", "agent")]
            # The last release looks for a task's messages only below the root.
            assert all("_mesh" not in it["path"] for it in old.ok("list", "--kind", "message"))
        finally:
            rent.end()
