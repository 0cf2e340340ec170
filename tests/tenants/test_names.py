"""No name finds another customer, and no tenant gets past its limits by another operation."""

import pytest

from mesh.core.errors import Denied, NotFound, Precondition, UsageError
from mesh.core.sessions import Process
from mesh.core.workers import job_session
from tests.mesh.features.members import mesh_of
from tests.tenants.service import app_of, parent


async def test_a_name_or_a_path_finds_only_the_tenant_that_is_spelled_so(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await app_of(anna)
        acme = await parent(anna, "acme")
        for path in ("/App/ACME", "/App/ácme", "/App/acm"):
            with pytest.raises(NotFound):
                await anna.do("show", node=path)
        with pytest.raises(NotFound):
            await anna.do("tenant_show", under="/App", name="Acme")
        assert await parent(anna, "Acme") != acme == await parent(anna, "acme")
        assert (await anna.do("show", node="/app/acme"))["id"] == acme
        assert await parent(anna, acme) != acme
        for name in ("", " acme", "acme\n", "a/b", "..", "-x", "ácme", "ａcme", "a b", "x" * 81):
            with pytest.raises(UsageError):
                await parent(anna, name)
        for name in ("7", "ann.lee+eu@example.org", "x" * 80):
            tenant = await anna.do("show", node=await parent(anna, name))
            assert (await anna.do("show", node=tenant["path"]))["title"] == name


async def test_a_child_swarm_is_adopted_and_a_renamed_or_archived_one_is_refused(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        app = await anna.new("App", kind="swarm")
        earlier = await anna.new("globex", kind="swarm", under=app)
        await anna.new("initech", under=app, key="tenant:initech")
        with pytest.raises(Precondition, match="not a swarm with tenants"):
            await parent(anna, "globex")
        await anna.do("update", node=app, tenants=True)
        assert await parent(anna, "globex") == earlier
        assert (await anna.do("show", node=await parent(anna, "initech")))["kind"] == "swarm"

        await anna.do("update", node=await parent(anna, "acme"), title="hooli")
        with pytest.raises(Precondition, match="renamed or moved"):
            await parent(anna, "acme")
        await anna.do("archive", node=earlier)
        for place in ({"under": app, "tenant": "globex"}, {"under": earlier}):
            with pytest.raises(Precondition, match="has been archived"):
                await anna.do("create", title="Job", **place)
        assert (await anna.do("tenant_show", under=app, name="globex"))["why"] == "it is archived"
        await anna.do("unarchive", node=earlier)
        assert await parent(anna, "globex") == earlier

        await anna.new("globex", kind="swarm", under=app)
        with pytest.raises(Precondition, match="2 child swarms"):
            await parent(anna, "globex")
        with pytest.raises(Precondition, match="cannot be nested"):
            await anna.do("update", node=earlier, tenants=True)
        with pytest.raises(UsageError, match="only a swarm"):
            await anna.do("update", node="/", tenants=True)


async def test_only_a_planner_changes_what_limits_a_tenant(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        app = await app_of(anna, tenant_max=2)
        other = await anna.new("Other", kind="swarm")
        await anna.do("budget_set", node=app, cost=5, hard=True, each_tenant=True)
        ben = await mesh.join("ben")
        acme = await parent(ben, "acme")
        await mesh.agree(anna, ben)
        job = job_session(1, Process(1, "1"), "")
        bot = await anna.with_token(name="bot", may=["work"])
        for operation, arguments in (
            ("update", {"node": app, "no_tenants": True}),
            ("update", {"node": app, "tenant_max": 9}),
            ("update", {"node": acme, "set": [["agents_max", 9]]}),
            ("update", {"node": acme, "title": "globex"}),
            ("move", {"node": acme, "under": other}),
            ("budget_set", {"node": app, "cost": 9, "each_tenant": True}),
            ("budget_set", {"node": acme, "cost": 9}),
            ("budget_remove", {"node": app, "each_tenant": True}),
            ("budget_rate", {"node": app, "rate": "9/1s", "each_tenant": True}),
        ):
            with pytest.raises(Denied):
                await ben.do(operation, **arguments)
            with pytest.raises(Denied):
                await anna.do(operation, session=job, **arguments)
            with pytest.raises(Denied):
                await bot.do(operation, **arguments)
        await bot.new("A first task", under=app, tenant="globex")
        # A program states its settings at each start, on whichever member it runs.
        await ben.do("update", node=app, tenants=True, tenant_max=2)
        await ben.do("budget_set", node=app, cost=5, hard=True, each_tenant=True)
        await ben.do("update", node=acme, set=[["agents_max", 1]])
        for operation in ("pause", "resume", "archive", "unarchive"):
            await ben.do(operation, node=acme)
        assert (await ben.do("tenant_show", under=app, name="acme"))["running_max"] == 1


async def test_a_task_shows_its_tenant_and_lock_beside_fields_of_those_names(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await app_of(anna)
        own = [["tenant", "mine"], ["lock", "mine"]]
        first = await anna.new("Edit", under="/App", tenant="acme", lock="doc", set=own)
        second = await anna.new("Edit", under="/App", tenant="acme", lock="doc")
        await anna.new("Other customer's", under="/App", tenant="globex", lock="doc")
        shown = await anna.do("show", node=first)
        assert (shown["tenant"], shown["lock"], shown["fields"]["lock"]) == ("acme", "doc", "mine")
        assert (await anna.do("show", node=second))["waits_for"] == [first]
        assert len(await anna.do("ready")) == 2
        for bad in ({"lock": " "}, {"lock": "doc", "kind": "project"}):
            with pytest.raises(UsageError):
                await anna.new("Edit", **bad)
