"""A plan with --auto moves on when the tasks of its phase are finished."""

from tests.mesh.features.members import mesh_of


async def test_a_phase_opens_when_the_one_before_is_complete(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna

        async def state():
            [plan] = await anna.do("plan_show")
            return plan["phase"], {task["title"] for task in await anna.do("ready")}

        await anna.do("plan_add", phase=["design: docs/**", "build: src/**"], auto=True)
        code = await anna.new("Code", label=["build"])
        await anna.new("Other", label=["web"])
        assert await state() == ("design", {"Other"})
        sketch, spec = [await anna.new(title, label=["design"]) for title in ("Sketch", "Spec")]
        await anna.do("done", node=sketch)
        assert await state() == ("design", {"Other", "Spec"})
        assert "end of the phase design" in (await anna.do("why", node=code))[0]["why"]
        await anna.do("cancel", node=spec)
        assert await state() == ("build", {"Other", "Code"})

        await anna.do("reopen", node=spec)
        await anna.do("plan_phase", phase="build")
        assert await state() == ("build", {"Other", "Code", "Spec"})
