"""A user's program for type checkers. Without the lines marked `wrong`, it is sound."""

PROGRAM = """
from dataclasses import dataclass
from typing import assert_type

import mesh

@dataclass
class Doc:
    path: str

@dataclass
class Summary:
    words: int

app = mesh.App("Docs")
heavy = mesh.Handler[list[Doc], Summary | None](app, "heavy", timeout="1h")
sweep = mesh.Handler[None, int](app, "sweep")

@mesh.step(timeout="30s", retries=2)
async def count(doc: Doc) -> Summary:
    return Summary(1)

@mesh.step
def size(doc: Doc) -> int:
    return 1

@app.handler(timeout="5m", tenant_budget=False)
async def index(task: mesh.Task, doc: Doc) -> Summary:
    print(doc.pth)  # wrong
    await count(5)  # wrong
    print((await count(doc)).wrds)  # wrong
    assert_type(await heavy.run(task, [doc], lock="doc"), Summary | None)
    assert_type(await plain.map(task, [doc], return_exceptions=True), list[int | mesh.TaskFailed])
    return await count(doc)

@app.handler
def plain(task: mesh.BlockingTask, doc: Doc) -> int:
    assert_type(index.map(task, [doc], retries=1), list[Summary])
    assert_type(index.submit(task, doc), str)
    size("doc")  # wrong
    return size(doc)

@app.handler()
async def nightly(task: mesh.Task) -> None: ...

@heavy.implement
async def weigh(task: mesh.Task, docs: list[Doc]) -> Summary | None: ...

@sweep.implement
async def sweep_all(task: mesh.Task) -> int:
    return 0

@index.on_failure
async def tell(task: mesh.Task, doc: Doc, failure: mesh.Failure) -> None:
    print(failure.cause)
    print(failure.cuase)  # wrong

async def call(m: mesh.Session) -> None:
    await index.submit(m, 5)  # wrong
    print((await index.run(m, Doc(""))).wrds)  # wrong
    await indx.submit(m, Doc(""))  # wrong
    index.submit(m, Doc(""))  # wrong
    await index.submit(m, Doc(""), timout=5)  # wrong
    await index.submit_many(m, ["a"])  # wrong
    print((await index.map(m, [], return_exceptions=True))[0].words)  # wrong
    assert_type(await index.result(m, await index.submit(m, Doc(""), key="k")), Summary)
    assert_type(await index.submit_many(m, [Doc("")], tenant="acme"), list[str])
    assert_type(await index.cancel(m, "acme"), list[str])
    await nightly.schedule(m, "@daily", None)
    await app.serve(m, index, plain, jobs=8)

def call_blocking(m: mesh.Blocking) -> None:
    assert_type(index.run(m, Doc("")), Summary)
    m.set_tenants(app.swarm(m))
    app.serve(m, jobs=8)

async def other_input(task: mesh.Task, doc: int) -> Summary | None: ...
async def other_hook(task: mesh.Task, doc: int, failure: mesh.Failure) -> None: ...
def other_task(task: mesh.Task, doc: Doc) -> None: ...

heavy.implement(other_input)  # wrong
index.on_failure(other_hook)  # wrong
app.handler()(other_task)  # wrong
app.handler(retires=2)  # wrong
"""
