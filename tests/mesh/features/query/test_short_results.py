"""A one-line result is no field and no item, but whatever reads all texts has it too."""

from tests.mesh.features.imports.importing import exported, import_text
from tests.mesh.features.index.workload import evict
from tests.mesh.features.members import mesh_of

RESULT = 'The key is "zq7xkj9wv3"'


async def finished(member):
    task = await member.new("Look")
    await member.do("claim", node=task)
    await member.do("done", node=task, result=RESULT)
    await evict(member)
    return task


async def test_it_is_found_exported_and_queried_until_it_is_redacted(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, task = mesh.anna, await finished(mesh.anna)

        async def check(text, found):
            (line,) = (line for line in await exported(anna) if line["id"] == task)
            assert line["result"] == (await anna.do("show", node=task))["result"]
            table = await anna.do("sql", query="SELECT node, upper(text) FROM results")
            assert table["rows"] == [[task, text.upper()]]
            assert [item["id"] for item in await anna.do("search", text="xkj9")] == found

        await check(RESULT, [task])
        await anna.do("redact", node=task, secret='"zq7xkj9wv3"')
        await check("The key is (redacted)", [])


async def test_it_is_imported_into_another_mesh_once(tmp_path):
    async with mesh_of(tmp_path / "a") as source, mesh_of(tmp_path / "b") as target:
        await finished(source.anna)
        for _ in range(2):
            await import_text(target.anna, (await source.anna.do("export"))["text"], "plan.jsonl")
        results = [line for line in await exported(target.anna) if line["kind"] == "result"]
        assert [result["fields"]["body"] for result in results] == [RESULT]
