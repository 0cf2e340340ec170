"""An app's results and files can be taken out, and those of a discarded run are marked."""

import csv
import json

import pytest

import mesh
from cli.output import files
from tests.apps.shop import open_shop

pytestmark = [pytest.mark.full, pytest.mark.integration]


@pytest.fixture
def articles(shop):
    @shop.app.handler
    async def section(task: mesh.Task, number: int) -> None:
        await task.spend(cost=1)

    @shop.app.handler
    async def article(task: mesh.Task, topic: str) -> str:
        if topic == "Bad":
            raise mesh.Fail("no sources")
        if topic == "Later":
            await task.restart("=Moon")
        await section.map(task, range(2))
        await task.mesh.attach(task, data=topic.encode(), name="article.md")
        return topic.upper()

    shop.m.create("Client", kind="project", under=shop.app.swarm(shop.m))
    shop.serve()
    tasks = [article.submit(shop.m, it, under="/Shop/Client") for it in ("Tides", "Bad", "Later")]
    tasks.append(article.submit(shop.m, "Other"))
    shop.until(lambda: {shop.stage(it) for it in tasks} == {"done", "failed"})
    return tasks


def test_a_handlers_tasks_are_exported_with_the_cost_of_their_children(shop, articles):
    text = shop.m.ask("export", handler="article", node="/Shop/Client")["text"]
    rows = [json.loads(line) for line in text.splitlines()]
    assert [(it["id"], it["result"], it["reason"], it["cost_usd"]) for it in rows] == [
        (articles[0], "TIDES", None, 2),
        (articles[1], None, "no sources", None),
        (articles[2], "=MOON", None, 2),
    ]
    table = shop.m.ask("export", handler="article", format="csv")["text"]
    results = [row["result"] for row in csv.DictReader(table.splitlines())]
    assert results == ["TIDES", "", "'=MOON", "OTHER"]
    with pytest.raises(mesh.NotFound):
        shop.m.ask("export", handler="articel")
    for options in ({"format": "md"}, {"batch": "march"}):
        with pytest.raises(mesh.UsageError):
            shop.m.ask("export", handler="article", **options)


def test_the_files_of_all_tasks_of_a_project_are_saved(shop, articles, tmp_path):
    shop.m.artifacts("/Shop/Client", save=tmp_path)
    saved = {it.parent.name: it.read_text() for it in tmp_path.glob("*/article.md")}
    assert saved == {articles[0][:8]: "Tides", articles[2][:8]: "=Moon"}


@pytest.mark.parametrize("has_steps", [True, False])
def test_the_file_of_a_discarded_run_is_marked_and_never_has_the_plain_name(tmp_path, has_steps):
    def writer(side):
        def attach(task):
            for name in ("report.md", f"{side}.txt"):
                task.mesh.attach(task, data=side.encode(), name=name)

        def write(task):
            task.step("save", lambda: attach(task)) if has_steps else attach(task)
            return side

        return write

    with open_shop("a", "b") as shop, shop.cluster.connect("b") as other:
        m = shop.m
        task = m.create("Tides")
        shop.cluster.converge()
        shop.cluster.partition("a")
        m.serve(writer("a"), under="/", until_empty=True)
        other.serve(writer("b"), under="/", until_empty=True)
        shop.cluster.heal()
        shop.cluster.converge()
        other.attach(task, data=b"by a person", name="notes.md")
        shop.cluster.converge()
        m.artifacts(task, save=tmp_path)

        assert m.result(task) == (tmp_path / "report.md").read_text() == "a"
        plain = {it.name for it in tmp_path.iterdir() if not it.name.startswith("discarded-")}
        assert plain == {"report.md", "a.txt", "notes.md"}
        listed = m.ask("file_list", node=task)
        assert {it["name"] for it in listed if it.get("discarded")} == {"report.md", "b.txt"}
        assert files.file_list(listed).count("of a discarded run") == 2
        assert len(m.show(task)["attempts"]) == 2


def test_a_file_stays_with_the_step_from_which_another_run_goes_on(tmp_path):
    with open_shop("web", "a") as shop:

        @shop.app.handler
        async def write(task: mesh.Task) -> None:
            async def save():
                await task.mesh.attach(task, data=b"text", name="report.md")

            await task.step("save", save)
            await task.receive()

        shop.serve(nodes=["a"], linger=60)
        task = write.submit(shop.m, None)
        shop.until(lambda: shop.m.show(task).get("steps"))
        shop.cluster.kill("a")
        shop.serve(nodes=["web"])
        shop.m.send(task, "go on")
        shop.m.result(task, 300)
        assert [it.get("discarded") for it in shop.m.ask("file_list", node=task)] == [None]


def test_a_claim_that_has_lost_a_race_at_once_is_no_run():
    with open_shop("a", "b") as shop, shop.cluster.connect("b") as other:
        task = shop.m.create("Tides")
        shop.cluster.converge()
        shop.cluster.partition("a")
        for session in (shop.m, other):
            session.ask("claim", node=task.id)
        other.ask("release", node=task.id)
        shop.cluster.heal()
        shop.cluster.converge()
        assert [(it["run"], it["outcome"]) for it in shop.m.show(task)["attempts"]] == [
            (1, "running")
        ]
