"""A claim that a new key has written again ends when its process does."""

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
from tests.worst.homes import pair, up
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
