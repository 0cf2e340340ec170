"""A member that is confined to one tenant has no way round that tenant's budget."""

import pytest

from mesh.core.errors import Denied, UsageError
from tests.mesh.features.members import mesh_of
from tests.tenants.service import app_of, parent

EXEMPT = {"handler": "refund", "tenant_budget": False}


async def test_an_exempt_task_needs_the_right_to_create_on_the_apps_swarm(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        app = await app_of(anna)
        acme = await parent(anna, "acme")
        nightly = {"cron": "@daily", "title": "Refund", "under": acme}
        own = await anna.do("schedule", key="own", **nightly, **EXEMPT)
        ben = await mesh.join("ben", under=acme)
        await mesh.agree(anna, ben)
        task = await ben.do("create", title="Job", under=acme, handler="chat")
        plain = await ben.do("schedule", key="plain", handler="chat", **nightly)
        action = {"create_declared": {"title": "x", "handler": "chat", "is_exempt": True}}

        for operation, arguments in (
            ("create", {"title": "Refund", "under": acme, **EXEMPT}),
            ("create", {"title": "Refund", "under": app, "tenant": "acme", **EXEMPT}),
            ("create", {"title": "Refund", "under": task["id"], **EXEMPT}),
            ("schedule", {"key": "other", **nightly, **EXEMPT}),
            ("update", {"node": own["id"], "set": [["schedule", "* * * * *"]]}),
            ("update", {"node": plain["id"], "set": [["action", action]]}),
            ("app_hooks", {"under": acme, "hooked": ["chat"]}),
        ):
            with pytest.raises(Denied, match="CREATE on the tenant's swarm"):
                await ben.do(operation, **arguments)
        for arguments in (
            {"set": [["_tenant_exempt", True]]},
            {"handler": "chat.on_failure"},
            {"tenant_budget": False},
        ):
            with pytest.raises(UsageError):
                await ben.do("create", title="Job", under=acme, **arguments)
        await ben.do("trigger_pause", node=own["id"])
