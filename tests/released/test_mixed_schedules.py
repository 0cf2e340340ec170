"""A schedule without overlaps beside a node of 0.9.0, which does not know the option."""

import pytest

import mesh
from tests.cli.machine import LOOPBACK_ONLY
from tests.released.mixed import converge, mixed_mesh
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]


def test_an_older_member_prevents_the_option_and_never_fires_such_a_schedule(tmp_path):
    with mixed_mesh(tmp_path, "0.9.0") as (new, old):
        converge(new, old)
        with mesh.connect(home=new.home) as m:
            with pytest.raises(mesh.Precondition, match="which old lacks"):
                m.schedule("* * * * *", "Alone", key="alone", overlap=False)
            refused = new.run("trigger", "add", "cron", "@daily", "--create", "A", "--no-overlap")
            assert refused.returncode == 5
            with mesh.connect(home=old.home) as through_old:
                with pytest.raises(mesh.MeshError):
                    through_old.schedule("* * * * *", "Alone", key="alone", overlap=False)
                yearly = through_old.schedule("@yearly", "Yearly", key="yearly")
            old.ok("trigger", "remove", yearly.id)
            converge(new, old)

            # A member that is away cannot be asked for its version.
            old.ok("down")
            wait_until(lambda: new.ok("upgrade", "--check")["members"][0]["version"] is None)
            m.schedule("* * * * *", "Alone", key="alone", overlap=False)
            m.schedule("* * * * *", "Plain", key="plain")
        old.ok("up", *LOOPBACK_ONLY)
        wait_until(lambda: len(old.ok("trigger", "list")) == 2)
        previews = {
            trigger["title"]: old.ok("trigger", "test", trigger["id"])["firings"][0]["makes"]
            for trigger in old.ok("trigger", "list")
        }
        assert previews == {"Alone": [], "Plain": ["Plain"]}
        converge(new, old)
