"""An agent of each framework runs in a virtual cluster, with its real client and a mock model."""

import time

import pytest

from mesh.testing import Cluster
from tests.mesh.integrations.desk import results
from tests.mesh.integrations.model import REFUND, serving_model

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.mark.parametrize("is_async", [True, False], ids=["async", "sync"])
def test_an_agent_resumes_after_a_kill_without_paying_again(framework, monkeypatch, is_async):
    def look_up(order: int) -> str:
        """Look an order up."""
        return f"order {order} is paid"

    def refund(order: int, amount: int) -> str:
        """Refund an order."""
        time.sleep(20)
        return "refunded"

    async def run(task):
        return await framework(look_up, refund).run(task.input)

    def run_sync(task):
        return framework(look_up, refund).run_sync(task.input)

    with Cluster(["a", "b", "c"], virtual=True) as cluster, serving_model() as model:
        for name, value in model.environment().items():
            monkeypatch.setenv(name, value)
        with cluster.connect("b") as m:
            task = m.create("Refund", input=REFUND)
            cluster.start(
                "a", lambda m: m.serve(run if is_async else run_sync, under="/", replay=True)
            )
            cluster.sleep(10)
            cluster.start(
                "b", lambda m: m.serve(run if is_async else run_sync, under="/", replay=True)
            )
            cluster.kill("a")
            answer = m.result(task, timeout_s=300)
        verdict = cluster.verdict()
    assert results(answer) == ["order 17 is paid", "order 18 is paid", "refunded"]
    assert model.paid == 3
    ((_, step),) = verdict.repeated
    assert "refund" in step
    assert not verdict.real_causes
