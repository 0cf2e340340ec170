"""A key that finds an archived task gives no new run, and the caller is told so."""

from attrs import evolve

from tests.mesh.features.members import Member, mesh_of


async def warnings_of(member, **arguments):
    caller = Member(evolve(member.context, warnings=[]))
    assert (await caller.do("create", title="Order 17", key="17", **arguments))["existed"]
    return caller.context.warnings


async def test_create_warns_of_an_archived_task_and_of_an_archived_parent(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("Orders", kind="swarm")
        task = await anna.new("Order 17", under=swarm, key="17")
        assert await warnings_of(anna, under=swarm) == []
        for archived in task, swarm:
            await anna.do("archive", node=archived)
            (warning,) = await warnings_of(anna, under=swarm)
            assert "is archived" in warning and "use a new key" in warning
            # A map says by itself that its parent is archived.
            of_row = await warnings_of(anna, under=swarm, batch="night")
            assert of_row == ([warning] if archived == task else [])
            await anna.do("unarchive", node=archived)
