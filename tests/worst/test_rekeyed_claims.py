"""Claims and exclusive tasks that a new key has written again."""

import subprocess

import pytest

from mesh.features.runs.claim_reaper import release_dead_claims
from mesh.node.clock import wall_ms
from mesh.node.rekey import rekey_home
from mesh.observe.processes import identity
from mesh.operations.context import Context
from mesh.storage import Home
from tests.crash.homes import converge, ticket_of
from tests.mesh.features.members import Member
from tests.mesh.features.voting.voters import claimed
from tests.waiting import until
from tests.worst.homes import copy_home, pair, up, write
from tests.worst.rekeying import wait_for_reissue

pytestmark = pytest.mark.full


def member(node):
    return Member(Context(node, is_running=True))


@pytest.mark.parametrize("first_session", ["job", "another"], ids=["known", "stranded"])
async def test_stranded_claim_is_released_once_its_agent_has_died(tmp_path, first_session):
    a, b = await pair(tmp_path)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as agent:  # noqa: ASYNC220
        process = identity(agent.pid).text()
        async with up(a) as alpha, up(b, alpha) as beta:
            first = await member(beta).new("1")
            await member(beta).do("claim", first_session, node=first, process=process)
            await converge(alpha, beta)
        async with up(b) as beta:
            task = await member(beta).new("stranded")
            await member(beta).do("claim", "job", node=task, process=process)
        async with up(a) as alpha:
            rekey_home(Home(b), await ticket_of(alpha), wall_ms())
            async with up(b, alpha) as beta:
                await wait_for_reissue(beta, alpha)
                await release_dead_claims(beta)
                assert (await member(beta).do("show", node=task))["stage"] == "running"
                agent.communicate()
                await release_dead_claims(beta)
                assert (await member(beta).do("show", node=task))["stage"] == "ready"


async def test_exclusive_tasks_of_a_forked_log_keep_their_voters_and_results(tmp_path):
    a, b, c = await pair(tmp_path, "b", "c")
    copy = tmp_path / "copy"
    async with up(a) as alpha, up(b, alpha) as beta:
        await member(alpha).do("voters_add", who=alpha.node_key.hex())
        await converge(alpha, beta)
    copy_home(b, copy)
    async with up(a) as alpha, up(b, alpha) as beta:
        paid = await member(beta).new("paid", exclusive=True)
        unpaid = await member(beta).new("unpaid", exclusive=True)
        await converge(alpha, beta)
        assert await claimed(member(alpha), paid)
        await member(alpha).do("done", node=paid)
    async with up(c) as gamma, up(copy, gamma) as other:
        await write(other, "by the copy")
        await converge(gamma, other)
    async with up(a) as alpha, up(c, alpha) as gamma:
        await until(lambda: bool(alpha.replica.forked()), "the fork is proven", within_s=30)
        rekey_home(Home(b), await ticket_of(alpha), wall_ms())
        async with up(b, alpha, gamma) as beta:
            await wait_for_reissue(beta, alpha, gamma)
            assert (await member(gamma).do("show", node=paid))["stage"] == "done"
            assert await claimed(member(gamma), unpaid)
            assert not await claimed(member(beta), unpaid)
