"""What the SDK's spans are named, and what they leave of the program's context and filters."""

import contextvars
import functools
import warnings

import pytest
from opentelemetry import baggage, context, trace

from mesh.api.sdk.runs import spans as sdk_spans
from tests.mesh.api.sdk.stepping import serve
from tests.mesh.api.sdk.tracing import spans  # noqa: F401 - a fixture

# ruff: noqa: F811 - a test names its fixture
pytestmark = pytest.mark.integration


def test_a_warning_is_shown_once_for_all_tasks(spans, m, jobs):
    def handler(task):
        warnings.warn("this model is deprecated", FutureWarning, stacklevel=1)

    for number in range(5):
        m.create(f"Task {number}", under=jobs)
    with warnings.catch_warnings(record=True) as shown:
        warnings.simplefilter("default")
        serve(m, handler, jobs)
    assert len(spans.named("process")) == 5
    assert [it.category for it in shown].count(FutureWarning) == 1


def test_a_send_keeps_its_name_and_has_its_destination(spans, m):
    m.create("Orders", kind="swarm")
    task = m.create("Task", under="/Orders")
    m.create("Task")
    destinations = [
        (it.name, it.attributes.get("messaging.destination.name")) for it in spans.all()
    ]
    assert destinations == [("send", "/Orders"), ("send", None)]
    assert spans.all()[0].attributes["messaging.message.id"] == task.id


def test_the_next_task_lacks_the_baggage_that_a_block_has_left(spans, m, jobs):
    def work():
        for task in m.work(under=jobs, until_empty=True):
            with task:
                seen.append(baggage.get_baggage("customer"))
                context.attach(baggage.set_baggage("customer", task.title))
        return trace.get_current_span().get_span_context().is_valid

    seen = []
    for customer in ("ana", "ben"):
        m.create(customer, under=jobs)
    has_span_afterwards = contextvars.copy_context().run(work)
    assert (seen, has_span_afterwards) == ([None, None], False)


@pytest.mark.parametrize("where", ["a copy", "another context"])
def test_a_block_that_ends_elsewhere_leaves_that_codes_span(spans, where):
    def end_amid_other_code():
        with spans.tracer.start_as_current_span("other") as other:
            block.__exit__(None, None, None)
            assert trace.get_current_span() is other

    block = sdk_spans._Current(spans.tracer.start_span("abandoned"))
    own = contextvars.Context()
    own.run(block.__enter__)
    (own.copy() if where == "a copy" else contextvars.Context()).run(end_amid_other_code)


@functools.cache
def look_up(text):
    return text


def test_a_step_of_a_built_in_method_or_a_cached_function_has_its_name(spans, m, jobs):
    def handler(task):
        for function in (str.upper, str.__len__, look_up):
            task.step("call", function, "a")

    m.create("Task", under=jobs)
    serve(m, handler, jobs)
    assert [it.name for it in spans.all()][1:-1] == ["str.upper", "str.__len__", "look_up"]
