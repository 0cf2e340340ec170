"""A handler that asks for a confirmation, and what becomes of it."""

from tests.mesh.features.access.effects import QUESTION


async def ask(member, task, key="call", text=QUESTION, **terms):
    call = {"node": task, "key": key, "era": "0", "confirmation": True, "text": text}
    return await member.do("steps_question", "desk", **call, **terms)


async def asking(member, **terms):
    task = await member.new("Complaint")
    await member.do("claim", "desk", node=task)
    await ask(member, task, **terms)
    return task


async def outcome(member, task, **terms):
    return (await ask(member, task, dry_run=True, **terms))["answer"]
