"""Log records and Sentry's events name their task, step and worker."""

import json
import logging
import re

import pytest

import mesh
from tests.cli.machine import ROOT
from tests.mesh.api.sdk.stepping import serve
from tests.mesh.api.sdk.tracing import spans  # noqa: F401 - a fixture

# ruff: noqa: F811 - a test names its fixture
pytestmark = pytest.mark.integration

log = logging.getLogger("shop")


def fields(record):
    return {name: value for name, value in vars(record).items() if name.startswith("mesh_")}


def charge(card):
    log.warning("charging")
    raise KeyError("declined")


def order(task):
    log.warning("ordering")
    task.step("pay", lambda: task.step("charge", charge, task.input))


def test_the_filter_names_the_run_and_the_step(m, jobs, caplog):
    caplog.handler.addFilter(mesh.log_fields)
    try:
        task = m.create("Order", under=jobs, retries=0)
        serve(m, order, jobs)
        log.warning("outside")
    finally:
        caplog.handler.removeFilter(mesh.log_fields)
    ordering, charging, failed, outside = map(fields, caplog.records)
    assert ordering == {
        "mesh_task": task.id,
        "mesh_attempt": 1,
        "mesh_step": None,
        "mesh_swarm": m.show(jobs)["path"],
        "mesh_worker": ordering["mesh_worker"],
    }
    assert ordering["mesh_worker"].endswith(" at a")
    assert charging == failed == {**ordering, "mesh_step": "pay / charge"}
    assert outside == dict.fromkeys(ordering)


def test_a_blocks_failure_has_the_fields_without_the_filter(m, jobs, caplog):
    with m.claim(m.create("Order", under=jobs, retries=0)) as task:
        order(task)
    failed = caplog.records[-1]
    assert (failed.name, failed.mesh_task, failed.mesh_step) == ("mesh", task.id, "pay / charge")


def test_a_caught_error_is_not_blamed_for_a_later_one(m, jobs, caplog):
    def handler(task):
        with pytest.raises(KeyError):
            order(task)
        raise KeyError("another")

    m.create("Order", under=jobs, retries=0)
    serve(m, handler, jobs)
    assert caplog.records[-1].mesh_step is None


def test_sentry_gets_one_event_with_the_task_and_the_trace(spans, m, jobs, monkeypatch):
    import sentry_sdk
    from sentry_sdk.transport import Transport

    events = []

    class InMemory(Transport):
        def capture_envelope(self, envelope):
            events.extend(filter(None, (item.get_event() for item in envelope.items)))

    def init(**options):
        # The default integrations would patch other tests' libraries.
        real_init(
            "http://key@sentry.invalid/1", transport=InMemory, default_integrations=False, **options
        )

    real_init = sentry_sdk.init
    monkeypatch.setattr(sentry_sdk, "init", init)
    page = (ROOT / "docs/reference/python/telemetry.md").read_text()
    exec(re.findall(r"```python\n(.*?)```", page, re.DOTALL)[-1], {})
    try:
        task = m.create("Order", under=jobs, retries=0, input=f"card-{7 * 1111}")
        serve(m, order, jobs)
    finally:
        sentry_sdk.get_client().close()
        sentry_sdk.get_global_scope().set_client(None)
    (event,) = events
    assert event["exception"]["values"][-1]["type"] == "KeyError"
    assert (event["extra"]["mesh_task"], event["extra"]["mesh_step"]) == (task.id, "pay / charge")
    assert int(event["contexts"]["trace"]["trace_id"], 16) == spans.all()[0].context.trace_id
    assert "card-7777" not in json.dumps(event, default=str)
