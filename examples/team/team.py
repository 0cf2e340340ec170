"""
Five agents build an application: an architect, two builders in parallel, a tester and a writer.

Nothing schedules them. Each asks for the tasks that match its skill, and a task is offered once its
dependencies are done. Start a node with `mesh up`, run this program, and see the results with
`mesh tree`. The agents could also run on five machines, each calling `plan`.
"""

import trio

import mesh

#: Each role's task, and the roles that it depends on.
PLAN = {
    "architect": ("Design the application", []),
    "back-end": ("Build the interface", ["architect"]),
    "front-end": ("Build the pages", ["architect"]),
    "tester": ("Test the application", ["back-end", "front-end"]),
    "writer": ("Write the guide", ["back-end", "front-end"]),
}


async def plan() -> str:
    """Create the project and its tasks. The keys make this safe to repeat."""
    async with mesh.connect(session="lead") as m:
        project = await m.create("Web application", kind="project", key="web-application")
        tasks = {}
        for role, (title, after) in PLAN.items():
            needs = [tasks[other] for other in after]
            fields = {"skills": role}
            tasks[role] = await m.create(title, under=project, key=role, after=needs, set=fields)
        return project.id


async def agent(role: str, project: str) -> None:
    """Wait for this role's task, read its inputs, and store the output below it."""
    async with mesh.connect(session=role) as m:
        async for task in m.work(under=project, skills=[role]):
            async with task:
                read: list[str] = []
                for needed in task.fields.get("depends_on", []):
                    read += [one.title for one in await m.list(under=needed, kind="artefact")]
                # A real agent would call a model here.
                text = f"{role} has read: {', '.join(sorted(read)) or 'nothing'}"
                await m.create(f"{role}.md", kind="artefact", under=task, set={"body": text})
                task.result = text
            return


async def main() -> None:
    project = await plan()
    async with trio.open_nursery() as nursery:
        for role in PLAN:
            nursery.start_soon(agent, role, project)


if __name__ == "__main__":
    trio.run(main)
