"""Revocation of a real node that keeps writing during a partition."""

from __future__ import annotations

import pytest

from mesh.node.clock import OFFSET_VARIABLE
from tests.acceptance.conftest import Networks
from tests.acceptance.joining import form_mesh
from tests.acceptance.machine import describe, wait_equal
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.netns, pytest.mark.timeout(180)]

DAY_MS = 86_400_000
HEAL_S_MAX = 30.0
REASON = "stolen laptop"


@pytest.mark.parametrize("offset_ms", [0, -DAY_MS], ids=["its clock is right", "a day behind"])
def test_writes_before_revocation_stay_valid_and_later_ones_are_rejected(
    network: Networks, offset_ms: int
) -> None:
    a, b, c = hosts = network("abc")
    form_mesh(hosts)
    before = c.call("create", title="before")["id"]
    wait_equal(hosts, within_s=HEAL_S_MAX)
    c.drop()
    if offset_ms:
        c.down()
        c.env[OFFSET_VARIABLE] = str(offset_ms)
        c.up()
    c.call("create", title="late")
    c.call("update", node=before, set=[["title", "changed after all"]])
    assert {row["title"] for row in c.call("list")} == {"changed after all", "late"}
    done = a.mesh("revoke", "c", "--reason", REASON, "--yes")
    assert [row["name"] for row in done["out"]] == ["c"]
    a.call("create", title="meanwhile")
    c.pass_all()
    wait_until(
        lambda: c.status()["revoked"],
        "c knows that it is revoked",
        within_s=HEAL_S_MAX,
        details=lambda: describe(hosts),
    )
    wait_equal([a, b], within_s=HEAL_S_MAX)
    for host in (a, b):
        assert {row["title"] for row in host.call("list")} == {"before", "meanwhile"}, host
    # The revoked node hides its own invalid writes, too.
    assert {row["title"] for row in c.call("list")} <= {"before", "meanwhile"}
    what_happened, what_to_do = "revoked read and write access", "--ticket"
    refused = c.attempt("create", "once more").error
    assert what_happened in refused["message"] and REASON in refused["message"]
    assert what_to_do in refused["hint"]
    shown = " ".join(c.text("status").split())
    assert what_happened in shown and REASON in shown and what_to_do in shown, shown
    for host in (a, b):
        assert f"revoked c ({c.status()['node_id'][:8]}), revoked by" in " ".join(
            host.text("status").split()
        )
