"""A budget counts what the provider states, and never guesses below it."""

import pytest

import mesh
from mesh.api.sdk.usage.responses import calls_of

pytestmark = [pytest.mark.full, pytest.mark.integration]
IN_CREDITS = {
    "model": "gpt-4o",
    "usage": {"prompt_tokens": 3_000, "completion_tokens": 200, "cost": 45},
}


@pytest.mark.parametrize(
    ("cost", "upstream", "counted"), [(0.0165, 0.33, 0.3465), (0, 0.33, 0.33), (0.33, 0.33, 0.33)]
)
def test_a_fee_for_an_own_key_is_known_without_its_flag(cost, upstream, counted):
    stated = {"cost": cost, "cost_details": {"upstream_inference_cost": upstream}}
    counts = {"input_tokens": 100_000, "output_tokens": 2_000, "total_tokens": 102_000}
    [call] = calls_of({"usage_metadata": counts, "response_metadata": stated})
    assert call.cost == pytest.approx(counted)


def order_three(shop, budget, **options):
    @shop.app.handler
    async def summarize(task: mesh.Task) -> None:
        await task.spend(IN_CREDITS, **options)

    shop.m.set_budget(shop.app.swarm(shop.m), cost=20, **budget)
    tasks = summarize.submit_many(shop.m, [None] * 3)
    shop.serve()
    shop.sleep(3)
    return tasks


def test_a_hard_budget_leaves_an_implausible_cost_to_a_person(shop):
    tasks = order_three(shop, {})
    assert [shop.stage(it) for it in tasks] == ["done", "ready", "ready"]
    [alert] = [it for it in shop.m.ask("causes") if it["is_alert"]]
    assert f"mesh usage correct {shop.m.show(tasks[0]).short} --cost" in alert["hint"]
    shop.m.ask("usage_correct", node=tasks[0], cost=0.01)
    shop.until(lambda: shop.stage(tasks[1]) == "done", 10)


@pytest.mark.parametrize(
    ("budget", "options"), [({"hard": False}, {}), ({}, {"provider": "openai"})], ids=str
)
def test_otherwise_such_a_response_counts_by_its_tokens(shop, budget, options):
    tasks = order_three(shop, budget, **options)
    assert [shop.stage(it) for it in tasks] == ["done"] * 3
    assert shop.m.show(tasks[0])["usage"]["estimated_cost_usd"] == pytest.approx(0.0095)
