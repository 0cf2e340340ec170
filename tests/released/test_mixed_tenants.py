"""A member of 0.10.0 stores tenants and locks, and runs their tasks as ordinary ones."""

import pytest

from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


def test_an_older_member_keeps_tenants_and_follows_their_erasure(tmp_path):
    with mixed_mesh(tmp_path, "0.10.0") as (new, old):
        new.ok("create", "App", "--kind", "swarm")
        new.ok("update", "/App", "--tenants", "--tenant-max", "1")
        new.ok("budget", "set", "/App", "--cost", "1", "--hard", "--each-tenant")
        place = ("--under", "/App", "--tenant", "globex", "--lock", "doc")
        first, second = (new.ok("create", title, *place) for title in ("First", "Second"))
        converge(new, old)
        old.ok("claim", second["id"])
        converge(new, old)
        assert new.ok("ready") == []
        old.ok("done", second["id"])
        converge(new, old)
        assert [task["id"] for task in new.ok("ready")] == [first["id"]]

        new.ok("archive", first["parent"])
        new.ok("prune", first["parent"], "--yes")
        converge(new, old)
        assert [item["title"] for item in old.ok("list", "--kind", "swarm")] == ["App"]
