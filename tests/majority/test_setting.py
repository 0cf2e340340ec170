"""Who may name a swarm's hosts, and what else that changes."""

import pytest

from mesh.core.errors import Denied, UsageError
from mesh.core.sessions import Process
from mesh.core.workers import job_session
from mesh.worknode.swarms.hosts import hosts_named_by
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.members import mesh_of


def names(member, swarm):
    hosts = hosts_named_by(member.node.replica.store, id_bytes(swarm))
    return hosts and [host.name for host in hosts.all]


async def when_apart(member, swarm):
    return (await member.do("show", node=swarm))["fields"].get("when_apart")


@pytest.mark.parametrize(
    ("before", "with_list", "later", "after_removal"),
    [
        (None, "share", None, None),
        ("continue", "share", None, None),
        ("share", "share", None, "share"),
        (None, "share", "continue", "continue"),
    ],
)
async def test_removing_the_list_takes_back_only_the_shares_that_it_has_set(
    tmp_path, before, with_list, later, after_removal
):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await mesh.join("ben")
        swarm = await anna.new("App", kind="swarm", set=[["when_apart", before]] if before else [])
        await anna.do("update", node=swarm, majority_of="anna")
        assert (names(anna, swarm), await when_apart(anna, swarm)) == (["anna"], with_list)
        if later:
            await anna.do("update", node=swarm, set=[["when_apart", later]])
        await anna.do("update", node=swarm, majority_of="anna, ben")
        assert await when_apart(anna, swarm) == (later or with_list)
        await anna.do("update", node=swarm, majority_of="")
        assert (names(anna, swarm), await when_apart(anna, swarm)) == (None, after_removal)


async def test_a_when_apart_in_the_same_call_stands(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("App", kind="swarm")
        await anna.do("update", node=swarm, majority_of="anna", set=[["when_apart", "continue"]])
        assert (names(anna, swarm), await when_apart(anna, swarm)) == (["anna"], "continue")


async def test_a_field_named_majority_of_is_the_users_own(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("App", kind="swarm", set=[["majority_of", "the board"]])
        await anna.do("update", node=swarm, set=[["majority_of", "anna"]])
        assert (names(anna, swarm), await when_apart(anna, swarm)) == (None, None)
        await anna.do("update", node=swarm, majority_of="anna")
        await anna.do("update", node=swarm, majority_of="")
        assert (await anna.do("show", node=swarm))["fields"]["majority_of"] == "anna"


async def test_a_bad_list_is_refused(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("App", kind="swarm")
        key = anna.node.node_key.hex()
        for listed in ("zoe", "anna,", ",", "anna,anna", f"anna,{key}", key[:7]):
            with pytest.raises(UsageError):
                await anna.do("update", node=swarm, majority_of=listed)
        with pytest.raises(UsageError, match="only a swarm"):
            await anna.do("update", node=await anna.new("Job"), majority_of="anna")
        await anna.do("update", node=swarm, majority_of=key[:8])
        assert names(anna, swarm) == ["anna"]


async def test_only_a_person_with_admin_changes_the_list_or_lifts_it(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("App", kind="swarm")
        await anna.do("update", node=swarm, majority_of="anna")
        ben = await mesh.join("ben", role="coordinator")
        bot = await anna.with_token(may=["work"])
        job = job_session(1, Process(1, "0"))
        for change in (
            {"majority_of": "ben"},
            {"majority_of": ""},
            {"set": [["when_apart", "continue"]]},
        ):
            for caller, session in ((ben, {}), (bot, {}), (anna, {"session": job})):
                with pytest.raises(Denied):
                    await caller.do("update", node=swarm, **session, **change)
        # A program states its settings at each start, on whichever member it runs.
        await ben.do("update", node=swarm, majority_of="anna")
        assert (names(ben, swarm), await when_apart(ben, swarm)) == (["anna"], "share")
