"""A released node that has the same channels neither delays nor repeats a notice."""

from __future__ import annotations

import pytest

from tests.mesh.features.monitoring.receivers import receivers
from tests.released.mixed import converge, mixed_mesh
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration]
#: Less than the delay of the second in rank.
WAIT_S_MAX = 110


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_failure_on_a_released_node_is_told_once(tmp_path):
    with receivers() as got, mixed_mesh(tmp_path, "0.3.0") as (new, old):
        for machine in (new, old):
            machine.ok("config", "set", "mail_server", got.mail_server)
            machine.ok("config", "set", "alerts", got.url, "mailto:ops@example.com")
        assert "needs-person" in new.fails(2, "config", "set", "notify", "all")["message"]
        new.ok("config", "set", "notify", "needs-person")
        task = old.ok("create", "Upgrade @channel", "--set", "max_retries=0")["id"]
        old.ok("claim", task, "--session", "agent")
        old.ok("fail", task, "--session", "agent", "--reason", "no libfoo")
        wait_until(lambda: got.posts and got.mails, within_s=WAIT_S_MAX)
        converge(new, old)
    ((post,), (mail,)) = got.posts, got.mails
    assert post["node"] == "new" and "@channel" not in post["text"]
    assert "no libfoo" in post["text"] and "no libfoo" in mail.get_content()
