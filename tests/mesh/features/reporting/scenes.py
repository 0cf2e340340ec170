"""A task in each stage, and in each state that changes what a person may do with it."""

from tests.mesh.features.reporting.deliveries import deliver, land

#: The built-in roles.
ROLES = (
    *("member", "validator", "observer", "root", "steward", "coordinator", "worker"),
    *("executive", "implementation", "validation", "runner"),
)
#: By name: the stage, and what takes a new task there.
SCENES = {}


def scene(stage):
    def register(prepare):
        SCENES[prepare.__name__] = (stage, prepare)
        return prepare

    return register


async def task_in(anna, name):
    """Return a new task in the scene *name*."""
    stage, prepare = SCENES[name]
    if name == "exclusive" and not (await anna.do("voters_list"))["voters"]:
        await anna.do("voters_add", who=(await anna.do("status"))["node_id"])
    task = await anna.new(name, set={"max_retries": 0}, exclusive=name == "exclusive")
    task = await prepare(anna, task) or task
    assert (await anna.do("show", node=task)).get("stage") == stage, name
    return task


@scene("ready")
async def ready(anna, task):
    pass


@scene("ready")
async def exclusive(anna, task):
    pass


@scene("waiting")
async def dependent(anna, task):
    await anna.do("dep_add", node=task, on=await anna.new("First"))


@scene("waiting")
async def deferred(anna, task):
    await anna.do("defer", node=task, until="in 3 days")


@scene("waiting")
async def blocked(anna, task):
    await anna.do("update", node=task, status="blocked")


@scene("paused")
async def paused(anna, task):
    await anna.do("pause", node=task)


@scene("running")
async def running(anna, task):
    await anna.do("claim", "agent", node=task, offline="1d")


@scene("needs_answer")
async def asking(anna, task):
    await anna.do("claim", "agent", node=task)
    await anna.do("ask", "agent", node=task, text="Which colour?")


async def _confirming(anna, task, **terms):
    await anna.do("claim", "agent", node=task)
    call = {"key": "call", "era": "0", "confirmation": True, **terms}
    await anna.do("steps_question", "agent", node=task, text="Refund $30?", **call)


@scene("needs_answer")
async def confirming(anna, task):
    await _confirming(anna, task)


@scene("needs_answer")
async def awaiting_approver(anna, task):
    await _confirming(anna, task, approver=True)


@scene("review")
async def result_in_review(anna, task):
    await anna.do("gate_add", name="eyes", human=True, on=task)
    await anna.do("claim", "agent", node=task)
    await anna.do("done", "agent", node=task, result="Written")


@scene("review")
async def commit_in_review(anna, task):
    await anna.do("gate_add", name="eyes", human=True, on=task)
    await deliver(anna, task)


@scene("landing")
async def landing(anna, task):
    await deliver(anna, task)


@scene("done")
async def done(anna, task):
    await anna.do("done", "agent", node=task, result="Written")


@scene("done")
async def landed(anna, task):
    await deliver(anna, task)
    await land(anna, task)


@scene("done")
async def landed_revert(anna, task):
    await landed(anna, task)
    revert = (await anna.do("reopen", node=task, revert=True))["revert"]["id"]
    await anna.do("cancel", node=task)
    await landed(anna, revert)
    return revert


@scene("failed")
async def failed(anna, task):
    await anna.do("claim", "agent", node=task)
    await anna.do("fail", "agent", node=task, reason="No disk")


@scene("cancelled")
async def cancelled(anna, task):
    await anna.do("cancel", node=task)
