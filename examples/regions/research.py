"""
A research pipeline that fans out. `python research.py` serves it on the node of `MESH_HOME`.

docs/guides/run-across-regions.md runs it in two regions, on a laptop and on a contractor's machine.
"""

import asyncio
import sys

import mesh

app = mesh.App("Research")


@mesh.step
async def ask(prompt: str) -> str:
    await asyncio.sleep(0.5)  # call your model here
    return prompt.capitalize()


@app.handler
async def section(_task: mesh.Task, question: str) -> str:
    return await ask(question)


@app.handler
async def article(task: mesh.Task, topic: str) -> str:
    sections = await section.map(task, [f"the past of {topic}", f"the future of {topic}"])
    await task.mesh.attach(task, data="\n".join(sections).encode(), name="article.md")
    return await ask(f"a summary of {topic}")


if __name__ == "__main__":
    with mesh.connect() as m:
        app.serve(m, jobs=2, until_empty="--until-empty" in sys.argv)
