"""An exclusive task whose claim a revocation has voided waits for a person, and then runs."""

import pytest

from capability.ops import NS_PLAIN
from mesh.core.errors import Conflict, Denied
from mesh.core.inputs import Decide
from mesh.core.workers import UNKNOWN_OUTCOME
from mesh.core.writes import SetRegister
from mesh.worknode.syntax.text import id_bytes
from mesh.worknode.system.voters import VOID_HOLDER
from tests.mesh.features.members import mesh_of
from tests.mesh.features.voting.voters import claimed

pytestmark = pytest.mark.full


async def held_by_ben(mesh):
    anna = mesh.anna
    await anna.do("voters_add", who="anna")
    task = await anna.new("Deploy", exclusive=True)
    ben = await mesh.join("ben")
    assert await claimed(ben, task)
    return ben, task


@pytest.mark.parametrize("has_finished", [False, True])
async def test_void_claim_asks_a_person_and_the_answer_frees_the_task(tmp_path, has_finished):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        ben, task = await held_by_ben(mesh)
        if has_finished:
            await ben.do("done", node=task)
        await mesh.agree(anna, ben)
        await mesh.close("ben")
        await anna.do("revoke", who="ben", since="1h", yes=True)
        assert (await anna.do("show", node=task))["stage"] == "ready"
        assert not await claimed(anna, task)
        (why,) = await anna.do("why", node=task)
        assert why["wait"]["needs_person"] and why["wait"]["message"] == UNKNOWN_OUTCOME
        carl = await mesh.join("carl")
        with pytest.raises(Denied, match="APPROVE"):
            await carl.do("answer", "agent", node=task, text="repeat")
        await anna.do("answer", node=task, text="repeat")
        assert await claimed(anna, task)


async def test_record_of_a_void_claim_frees_no_task_of_a_member(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("voters_add", who="anna")
        task = id_bytes(name := await anna.new("Deploy", exclusive=True))
        ben = await mesh.join("ben")
        seat = ben.node.replica.store.worknodes[task].seats[-1]
        # Ben has a permit, and has yet to write his claim.
        await ben.node.request(lambda number: Decide(number, seat.keys, seat.lot, task, b"", True))
        await anna.node.submit([SetRegister(task, NS_PLAIN, VOID_HOLDER, ben.node.node_key)])
        assert not await claimed(anna, name)
        with pytest.raises(Conflict) as refusal:
            await anna.do("claim", node=name)
        assert type(refusal.value) is Conflict
        assert (await anna.do("show", node=name))["stage"] == "ready"
