"""
The app whose unfinished tasks are in the samples since 0.12.0: `python tenant_agents.py HOME`.

It has values with details, an input with a set, parents in a project whose children lie at the
app's root, schedules of tenants, and a task that has ended with an unknown outcome. A change to a
name, an argument or a class here would change what the tests resume.
"""

import json
import sys
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pydantic

import mesh

#: The tasks by their names in the facts, with the stages in which they are left.
STAGES = {
    "entry booked": "done",
    "entry asking": "needs_answer",
    "article tagged": "done",
    "issue first": "needs_answer",
    "issue second": "needs_answer",
    "payout abandoned": "cancelled",
}
#: The keys of the schedules, by their tenants.
SCHEDULES = {"initech": "inbox", "globex": "archive"}
#: The pages of each open parent. The first is written before its question, and the others after it.
ISSUES = {"issue first": ["cover", "news", "sport"], "issue second": ["title", "letters"]}


@dataclass
class Charge:
    cents: int


@dataclass
class Refund:
    cents: int


@dataclass
class Entry:
    id: str
    amount: Charge | Refund
    at: datetime
    price: str | Decimal


class Article(pydantic.BaseModel):
    title: str
    tags: set[str]


#: With this many members, two processes hardly ever list the set in the same order.
ARTICLE = Article(title="Tides", tags={"sea", "moon", "coast", "ships", "salt", "wind", "rocks"})


def entry_of(name):
    nine = datetime(2027, 3, 27, 9, tzinfo=ZoneInfo("Europe/Berlin"))
    return Entry(name, Refund(30), nine, Decimal("1.50"))


def press(on_effect):
    """Return the app and its handlers, which pass each effect to *on_effect*."""
    app = mesh.App("Press")

    @mesh.step(once=True, name="post {entry.id}")
    def post(entry: Entry) -> Entry:
        on_effect(f"post {entry.id}")
        return entry

    @app.handler
    def book(task: mesh.BlockingTask, entry: Entry) -> Entry:
        posted = post(entry)
        if entry.id == "asking":
            task.confirm("Close the books?")
        return posted

    @app.handler
    def tag(_task: mesh.BlockingTask, article: Article) -> int:
        on_effect(f"tag {article.title}")
        return len(article.tags)

    @app.handler
    def write(task: mesh.BlockingTask, page: str) -> str:
        task.spend(0.5, model="small")
        on_effect(f"write {page}")
        return page.upper()

    @app.handler
    def publish(task: mesh.BlockingTask, pages: list[str]) -> list[str]:
        written = [write.run(task, pages[0]), *write.map(task, [f"{pages[0]} draft"])]
        task.confirm("Go on?")
        return [*written, *write.map(task, pages[1:])]

    @app.handler
    def summarize(_task: mesh.BlockingTask, folder: str) -> None:
        on_effect(f"summarize {folder}")

    return SimpleNamespace(app=app, book=book, tag=tag, publish=publish, summarize=summarize)


def leave_unfinished(home):
    """Leave the tasks of `STAGES`, and return their ids."""

    def bank(effect):
        if effect == "post abandoned":
            raise ConnectionError("the bank's reply was lost")

    service = press(bank)
    with mesh.connect(home=home) as m:
        swarm = service.app.swarm(m)
        m.set_tenants(swarm, running=2)
        project = m.create("Magazine", kind="project", under=swarm)
        ids = {"Press": m.show(swarm).id, "Magazine": project.id}
        for name in ("booked", "asking"):
            ids[f"entry {name}"] = service.book.submit(m, entry_of(name), key=name)
        ids["payout abandoned"] = service.book.submit(m, entry_of("abandoned"), tenant="initech")
        [ids["article tagged"]] = service.tag.submit_many(m, [ARTICLE], key="tides")
        for name, pages in ISSUES.items():
            ids[name] = service.publish.submit(m, pages, under=project)
        for tenant, key in SCHEDULES.items():
            options = {"tenant": tenant, "key": key, "timezone": "UTC"}
            ids[f"schedule {tenant}"] = service.summarize.schedule(m, "0 9 1 1 *", key, **options)
        service.app.serve(m, until_empty=True, linger=0)
        m.cancel(ids["payout abandoned"])
    return ids


if __name__ == "__main__":
    print(json.dumps(leave_unfinished(sys.argv[1])))
