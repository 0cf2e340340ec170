"""A pruning shows wherever it changes an answer."""

from __future__ import annotations

import pytest
import trio

from cli.output import access, query
from mesh.node.subscriptions import Reset
from tests.mesh.features.pruning import apart
from tests.mesh.features.pruning.finished_work import finished, mesh, moment, prune
from tests.mesh.node.pruned import agree

__all__ = ["mesh"]


def cursor_of(member):
    with member.node.subscribe() as subscription:
        return subscription.cursor


async def resets(member, cursor):
    """Count the resets that a subscriber gets from *cursor* up to a new event."""
    await member.new("mark")
    count, last = 0, cursor_of(member)
    with member.node.subscribe(cursor) as subscription, trio.fail_after(60):
        while subscription.cursor < last:
            count += isinstance(await anext(subscription), Reset)
    return count


@pytest.mark.full
async def test_only_a_member_that_has_missed_events_gets_a_reset(mesh):
    anna, ben, cleo = mesh.anna, await mesh.join("ben"), await mesh.join("cleo")
    await anna.new("stays")
    await mesh.agree(anna, ben, cleo)
    slept = cursor_of(ben)
    await mesh.close("ben")
    await finished(anna)
    await mesh.agree(anna, cleo)
    awake = cursor_of(cleo)
    await apart.prune(anna)
    await agree(anna.node, cleo.node)
    ben = await mesh.open("ben")
    with ben.node.subscribe() as live, trio.fail_after(60):
        while not isinstance(await anext(live), Reset):
            pass
    await agree(anna.node, ben.node)
    await mesh.close("ben")
    ben = await mesh.open("ben")
    assert (await resets(ben, slept), await resets(cleo, awake)) == (1, 0)


async def test_reports_and_audits_have_the_pruned_runs_and_cost(mesh):
    anna = mesh.anna
    shop, other = [await anna.new(title, kind="project") for title in ("Shop", "Other")]
    assert (await anna.do("report"))["pruned"] is None
    for project, cost in ((shop, 12), (other, 3)):
        task = await anna.new("Login", under=project)
        await anna.do("claim", node=task)
        await anna.do("usage_record", node=task, cost=cost)
        await anna.do("done", node=task)
    await prune(anna)
    await moment()
    report = await anna.do("report", node=shop, since="90d")
    assert (report["pruned"]["runs"], report["pruned"]["cost_usd"]) == (1, 12)
    assert "pruned, and not counted here: 1 run, $12.00" in query.report(report)
    assert (await anna.do("period_summary"))["pruned"]["cost_usd"] == 15
    assert "2 runs, $15.00" in access.audit(await anna.do("audit"))
    assert "1 run, $3.00" in access.audit(await anna.do("audit", what=other))
    assert (await anna.do("report", node=shop, since="0s"))["pruned"] is None
    assert (await anna.do("report", node=await anna.new("New", kind="project")))["pruned"] is None


async def test_no_cursor_skips_an_event_without_a_reset(mesh):
    anna = mesh.anna
    await finished(anna)
    before_ms = await moment()
    await finished(anna)
    await prune(anna, older_than="0s", before_ms=before_ms)
    last = cursor_of(anna)
    first = anna.node.pruner.store.events(0, 1)[0].cursor
    assert 1 < first <= last
    for cursor in range(last + 1):
        assert await resets(anna, cursor) == (cursor < first - 1)
