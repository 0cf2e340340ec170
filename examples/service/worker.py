"""The service's worker: `python worker.py`. Run any number of them, beside any node."""

import asyncio
import logging

import telemetry  # noqa: F401 - it sets the tracer provider

import mesh

log = logging.getLogger("documents")


async def read(task: mesh.Task, file: str) -> str:
    """Return the text of a file, which another machine may have attached."""
    return (await task.mesh.file_read(file)).decode(errors="replace")


async def extract(task: mesh.Task) -> str:
    """Attach the upload's text as a file, and return that file's id."""
    upload = (await task.mesh.file_list(task))[0]
    text = " ".join((await read(task, upload["id"])).split())
    (file,) = await task.mesh.attach(task, data=text.encode(), name="text.txt")
    return file["id"]


async def summarise(task: mesh.Task, file: str) -> str:
    """Stand in for a call of a model."""
    return (await read(task, file)).partition(".")[0]


async def document(task: mesh.Task) -> dict:
    name = task.input["name"]
    text_file = await task.step("extract", extract, task)
    summary = await task.step("summarise", summarise, task, text_file)
    await task.step("request a scan", log.info, "asking the scanner about %s", name)
    scan = await task.receive(timeout="1d", name="scan")
    if not (scan and scan["clean"]):
        raise mesh.Fail("the scanner has not cleared the document")
    is_approved = await task.confirm(f"Publish {name} as {summary!r}?", timeout="3d")
    if is_approved:
        await task.step("publish", log.info, "publishing %s", name)
    return {"summary": summary, "published": is_approved}


async def digest(task: mesh.Task) -> dict:
    return await task.mesh.backlog(under="/Documents")


async def handle(task: mesh.Task) -> dict:
    """Do any task of the swarm. Only the schedule's tasks have no input."""
    return await (digest if task.input is None else document)(task)


async def main() -> None:
    async with mesh.connect() as m:
        await m.serve(
            handle, under="/Documents", jobs=8, grace="25s", replay=True, renew_retries=True
        )


if __name__ == "__main__":
    asyncio.run(main())
