"""A view begins with a warning if its node may lack what other machines have done."""

import pytest
from attrs import evolve

from cli import overview
from cli.output import query, tasks
from mesh.features.reporting.staleness import staleness
from mesh.node.node import Node
from tests.mesh.features.members import Member, mesh_of
from tests.waiting import until

pytestmark = pytest.mark.integration


def stopped(member):
    return Member(evolve(member.context, is_running=False))


async def warned_of(member, task):
    """Return the code on which all views agree, having checked their texts."""
    report, queue = await member.do("report"), await member.do("report", queue=True)
    why, summary = await member.do("why", node=task), await member.do("period_summary", steps=1)
    stale = report["stale"]
    assert stale == queue["stale"] == why[0]["stale"] == summary["stale"]
    front = overview.text_of(await member.do("prime"), await member.do("backlog"), (), summary)
    for text in query.report(report), query.report(queue), tasks.why(why), front:
        assert text.startswith("warning: ") == bool(stale)
    assert ("nothing needs a person" in query.report(report)) == (not stale)
    return stale and stale["code"]


async def test_a_morning_after_the_machines_were_apart(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, task = mesh.anna, await mesh.anna.new("Cart")
        assert await warned_of(stopped(anna), task) is None
        ben = await mesh.join("ben")
        assert staleness(stopped(anna).context)["as_of"]
        before = (await ben.do("report"))["until"]
        await ben.new("Till")
        await mesh.agree(anna, ben)
        await until(lambda: staleness(anna.context) is None)
        assert await warned_of(anna, task) is None
        assert await warned_of(stopped(anna), task) == "stopped"
        assert staleness(stopped(anna).context)["as_of"][:19] >= before[:19]
        await mesh.close("anna")
        await until(lambda: not ben.node.link_syncs())
        assert await warned_of(ben, task) == "cut_off"
        await mesh.close("ben")
        anna = await mesh.open("anna")
        assert await warned_of(anna, task) == "cut_off"


@pytest.mark.parametrize(
    ("state", "code"), [({"has_caught_up": False}, "catching_up"), ({"compared_ms": 1}, "cut_off")]
)
async def test_a_link_counts_once_it_has_caught_up_and_until_it_is_silent(
    tmp_path, monkeypatch, state, code
):
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("Cart")
        await mesh.join("ben")
        links = [evolve(link, **state) for link in mesh.anna.node.link_syncs()]
        monkeypatch.setattr(Node, "link_syncs", lambda _: links)
        assert await warned_of(mesh.anna, task) == code
