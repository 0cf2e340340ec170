"""The service's worker: `python worker.py`. Run any number of them, beside any node."""

import asyncio
import logging

import telemetry  # noqa: F401 - it sets the tracer provider
from documents import Upload, Verdict, app, digest, review

import mesh

log = logging.getLogger("documents")


async def read(task: mesh.Task, file: str) -> str:
    """Return the text of a file, which another machine may have attached."""
    return (await task.mesh.file_read(file)).decode(errors="replace")


@mesh.step
async def extract(task: mesh.Task) -> str:
    """Attach the upload's text as a file, and return that file's id."""
    upload = (await task.mesh.file_list(task))[0]
    text = " ".join((await read(task, upload["id"])).split())
    (file,) = await task.mesh.attach(task, data=text.encode(), name="text.txt")
    return file["id"]


@mesh.step(timeout="2m", retries=2)
async def summarise(task: mesh.Task, file: str) -> str:
    return (await read(task, file)).partition(".")[0]  # call your model here


@mesh.step
async def request_scan(task_id: str) -> None:
    log.info("asking the scanner about task %s", task_id)


@mesh.step
async def publish(upload: Upload) -> None:
    log.info("publishing %s", upload.name)


@review.implement
async def review_upload(task: mesh.Task, upload: Upload) -> Verdict:
    summary = await summarise(task, await extract(task))
    await request_scan(task.id)
    scan = await task.receive(timeout="1d", name="scan")
    if not (scan and scan["clean"]):
        raise mesh.Fail("the scanner has not cleared the document")
    is_approved = await task.confirm(f"Publish {upload.name} as {summary!r}?", timeout="3d")
    if is_approved:
        await publish(upload)
    return Verdict(summary, is_approved)


@review.on_failure
async def tell_uploader(_task: mesh.Task, upload: Upload, failure: mesh.Failure) -> None:
    log.info("%s is not published: %s", upload.name, failure.reason)


@digest.implement
async def count_reviews(task: mesh.Task) -> dict[str, int]:
    return await task.mesh.backlog(under=app.path)


async def main() -> None:
    async with mesh.connect() as m:
        await app.serve(m, jobs=8)


if __name__ == "__main__":
    asyncio.run(main())
