"""Running a handler with steps, and answering its questions."""

import dataclasses
import enum
import uuid
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path

import attrs
import pytest

import mesh

both_ways = pytest.mark.parametrize("replay", [False, True], ids=["lenient", "strict"])


@pytest.fixture
def task(m, jobs):
    return m.create("Agent", under=jobs, retries=0)


@pytest.fixture
def approve(m, node_home, task):
    """Serve *handler*, and say yes to each question, until the task has ended."""

    def run(handler, **options):
        with mesh.connect(home=node_home, session="ana") as ana:
            serve(m, handler, task, **options)
            while questions := m.questions(under=task):
                for question in questions:
                    ana.answer(question, "yes")
                serve(m, handler, task, **options)

    return run


def flags(m, task):
    return [flag["code"] for flag in m.show(task)["flags"]]


def failure(m, task):
    with pytest.raises(mesh.TaskFailed) as failed:
        m.result(task)
    return failed.value.reason


def serve(m, handler, under, **options):
    """Serve until nothing is left; a task as *under* stands for its swarm."""
    under = under["parent"] if isinstance(under, mesh.Worknode) else under
    m.serve(handler, under=under, until_empty=True, **options)


class Colour(enum.Enum):
    RED = "red"


@dataclasses.dataclass
class Plan:
    day: date
    at: datetime
    order: uuid.UUID
    amount: Decimal
    file: Path
    colour: Colour


@attrs.define
class Pair:
    plans: list[Plan]
    size: tuple[int, int]


PLAN = Plan(
    date(2026, 1, 2), datetime(2026, 1, 2, 3, tzinfo=UTC), uuid.UUID(int=1), Decimal("1.10"),
    Path("a/b"), Colour.RED,
)  # fmt: skip
