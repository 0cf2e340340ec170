"""Values come back as they went in, on a node and on a SQLite file."""

import dataclasses
import datetime as dt
import json
import threading
from decimal import Decimal

import attrs
import numpy as np
import pydantic
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import mesh
from mesh.api.sdk.values import json_text
from mesh.core.json_values import VALUE_BYTES_MAX, checked_input

pytestmark = pytest.mark.integration
VALUES = [
    *(1, "1", 1.0, 0.1 + 0.2, 2**70, True, False, 0, None, "null", "", " ", "\n", " a ", "=a"),
    *("a\nb\r\n", "\0\x1b\u2028😀", [], {}, {"id": {"b": [1, None]}}, " " * 2_000, "é😀" * 90_000),
]


@pytest.fixture(params=["node", "file"])
def m(request, node_home, tmp_path):
    is_file = request.param == "file"
    with mesh.connect(f"sqlite:{tmp_path}/t.db") if is_file else mesh.connect(home=node_home) as it:
        yield it


class Label(pydantic.BaseModel):
    name: str
    day: dt.date


@dataclasses.dataclass
class Point:
    x: object


@attrs.frozen
class Box:
    content: object


TYPED = Box([Label(name="a", day="2026-01-02"), Point(np.int64(3)), np.arange(1536) / 7])
AS_JSON = {"content": [{"name": "a", "day": "2026-01-02"}, {"x": 3}, [n / 7 for n in range(1536)]]}


def test_inputs_and_results_keep_their_values_and_types(m, jobs):
    tasks = [m.create("echo", under=jobs, input=value) for value in [*VALUES, TYPED]]
    m.serve(lambda task: task.input, under=jobs, jobs=8, until_empty=True)
    assert [repr(m.result(task)) for task in tasks] == [*map(repr, [*VALUES, AS_JSON])]


@pytest.mark.full
def test_the_largest_value_passes_and_a_larger_one_is_refused(m, jobs):
    value = "x" * (VALUE_BYTES_MAX - 2)
    task = m.create("echo", under=jobs, input=value)
    with pytest.raises(mesh.UsageError):
        m.create("echo", under=jobs, input=value + "x")
    m.serve(lambda task: task.input, under=jobs, until_empty=True)
    assert m.result(task) == value


def test_a_long_input_keeps_the_tasks_own_deferral(m, jobs):
    m.create("later", under=jobs, input="x" * 40_000, set={"not_before": "2999-01-01"})
    assert m.backlog(under=jobs)["later"] == 1


def test_a_field_named_input_and_the_stored_result_are_as_before(m, jobs):
    with m.claim(m.create("x", under=jobs, input=[1], set={"input": "mine"})) as task:
        task.result = {"n": task.input}
    shown = m.show(task)
    assert (shown.fields["input"], shown["result"]["text"]) == ("mine", '{"n": [1]}')
    assert not [name for name in shown.fields if name.startswith("_")]


def test_a_block_converts_models_and_fails_at_what_it_can_only_print(m, jobs, caplog):
    with m.claim(m.create("x", under=jobs)) as task:
        task.result = [TYPED, Decimal("1.5"), dt.date(2026, 1, 2)]
    assert (m.result(task), caplog.text) == ([AS_JSON, "1.5", "2026-01-02"], "")
    with m.claim(m.create("x", under=jobs)) as task:
        task.result = [range(3)]
    with pytest.raises(mesh.TaskFailed, match="range"):
        m.result(task, timeout_s=0)


def test_a_handlers_unusable_result_fails_its_task_without_a_retry(m, jobs):
    task, runs = m.create("x", under=jobs), []
    m.serve(lambda task: runs.append(task) or {"a": b"x"}, under=jobs, until_empty=True)
    with pytest.raises(mesh.TaskFailed, match="bytes"):
        m.result(task)
    assert len(runs) == 1


def test_result_waits_and_gives_up_at_its_timeout(m, jobs):
    task = m.create("x", under=jobs)
    with pytest.raises(mesh.Unavailable):
        m.result(task, timeout_s=0.05)
    (finisher := threading.Timer(0.2, m.done, [task], {"result": "1"})).start()
    assert m.result(task) == "1"
    finisher.join()
    with pytest.raises(mesh.Precondition):
        m.result(jobs)


def test_a_cancelled_task_stays_cancelled_and_the_loop_goes_on(m, jobs):
    tasks = [m.create(title, under=jobs) for title in "ab"]
    for task in m.work(under=jobs, until_empty=True):
        with task:
            if task.title == "a":
                m.set_status(task, "cancelled")
            task.result = "ok"
    assert [m.show(task).status for task in tasks] == ["cancelled", "completed"]


@pytest.mark.parametrize("m", ["node"], indirect=True)
def test_the_operation_wait_honours_its_timeout(m, jobs):
    task = m.create("x", under=jobs)
    (finisher := threading.Timer(0.2, m.done, [task])).start()
    assert m.ask("wait", node=task.id, timeout="60s")["reached"]
    finisher.join()


@pytest.mark.parametrize("m", ["node"], indirect=True)
def test_the_type_of_an_earlier_result_does_not_apply_to_a_later_one(m, jobs):
    created = m.create("x", under=jobs)
    for value in (1, "1"):
        with m.claim(created) as task:
            task.result = value
        assert m.result(task) == value
        m.ask("reopen", node=task.id)


CYCLE = []
CYCLE.append(CYCLE)


@pytest.mark.parametrize(
    ("value", "named"),
    [
        ({"a": [{1}]}, r"\['a'\]\[0\].* set"), ({1: 2}, "int key"), (float("nan"), "nan"),
        (Point(dt.date.min), "date"), (Point, "type"), (["\ud800"], "ud800"),
        (CYCLE, "itself"), (np.array([1j]), "complex"),
    ],
)  # fmt: skip
def test_what_would_not_come_back_is_refused_by_name(value, named):
    with pytest.raises(mesh.UsageError, match=named):
        json_text(value, "the input")


@settings(derandomize=True)
@given(
    st.recursive(
        st.none() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
        lambda members: st.lists(members) | st.dictionaries(st.text(), members),
        max_leaves=8,
    )
)
def test_the_node_accepts_whatever_the_sdk_sends(value):
    saved = f"\ufeff{json_text(value, 'the input')}\r\n"
    assert repr(json.loads(checked_input(saved))) == repr(value)


@pytest.mark.parametrize(
    "text", ["", "hello", "{'a': 1}", "“a”", "NaN", "1e999", "[" * 200 + "]" * 200, "[" * 9_999],
    ids=lambda text: text[:9],
)  # fmt: skip
def test_the_node_refuses_an_input_that_is_not_json(text):
    with pytest.raises(mesh.UsageError):
        checked_input(text)
