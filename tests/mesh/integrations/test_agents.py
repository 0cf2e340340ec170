"""What holds in each framework, by the count of the model, the tools and the person."""

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor

import anyio.to_thread
import pytest

import mesh
from mesh.api.sdk.steps import step_questions
from mesh.integrations.agent_run import warn_once
from tests.mesh.integrations.desk import cost_of, results
from tests.mesh.integrations.frameworks import LangChain, OpenAiAgents, Summary
from tests.mesh.integrations.model import REFUND, call, plan
from tests.mesh.integrations.refunds import REFUNDED, assert_one_refund, handler_of, refund_of

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("entry", ["run", "stream", "thread", "sync", "lambda", "own_loop"])
@pytest.mark.parametrize("tools", ["async", "sync"])
def test_one_yes_causes_one_refund_and_no_call_is_repeated(framework, desk, entry, tools):
    # LangChain itself cannot invoke an async tool synchronously.
    is_sync = tools == "sync" or (framework is LangChain and entry in {"sync", "thread"})
    agent = framework(*(desk.sync_tools() if is_sync else desk.async_tools()))
    assert results(desk.finish(handler_of(agent, entry))) == REFUNDED
    assert_one_refund(desk)


@pytest.mark.parametrize("entry", ["run", "stream"])
@pytest.mark.parametrize(
    ("framework", "api"),
    [
        *(
            (it, api)
            for it in ("pydantic_ai", "langchain", "agents")
            for api in ("chat", "responses")
        ),
        ("pydantic_ai", "anthropic"),
        ("langchain", "anthropic"),
    ],
    indirect=["framework"],
)
@pytest.mark.filterwarnings("ignore:Model .* is deprecated by its provider")
def test_a_finished_run_gives_its_answer_again_with_each_client(framework, desk, api, entry):
    run = handler_of(framework(*desk.async_tools(), api=api), entry)
    answers = []

    async def handler(task):
        answers.append(results(await run(task)))
        await task.confirm("Close the complaint?")

    desk.finish(handler)
    assert (answers, desk.model.paid, len(desk.refunds)) == ([REFUNDED] * 2, 3, 1)


def test_the_names_of_steps_stay_as_they_are_stored(framework, desk):
    shown = desk.run(handler_of(framework(*desk.async_tools())))
    assert sorted(re.sub(" [0-9a-f]{8}:", " TAG:", it["name"]) for it in shown["steps"]) == [
        "agent support",
        "support TAG: request 1",
        "support TAG: request 2",
        "support TAG: request 3",
        "support TAG: tool 1.1 look_up",
        "support TAG: tool 1.2 look_up",
        "support TAG: tool 2.1 refund",
        "support TAG: tool 2.1 refund / Refund $102 for order 17?",
    ]


@pytest.mark.parametrize("entry", ["run", "sync"])
def test_parallel_tools_each_get_their_own_answer(framework, desk, entry):
    """As in langchain-ai/langgraph 3126, 6533 and 6624, and pydantic/pydantic-ai 4076."""
    tools = desk.sync_tools() if framework is LangChain else desk.async_tools()
    prompt = plan([refund_of(1), call("look_up", order=2), refund_of(3), refund_of(4)])
    handler = handler_of(framework(*tools), entry, prompt)
    answer = desk.finish(handler, says=lambda text: "no" if "order 3" in text else "yes")
    assert results(answer) == ["refunded", "order 2 is paid", "no", "refunded"]
    assert (desk.model.paid, desk.look_ups, len(desk.questions), len(desk.refunds)) == (
        2,
        [2],
        3,
        2,
    )


@pytest.mark.parametrize("call_id", ["", "call_0"], ids=["missing", "repeated"])
def test_a_models_ids_do_not_matter(framework, desk, call_id):
    desk.model.call_id = call_id
    prompt = plan([call("look_up", order=17)], [call("look_up", order=18)], [refund_of(17)])
    agent = framework(*desk.async_tools(), api="chat")
    if framework is OpenAiAgents:
        # The SDK itself refuses such a model, also outside a task.
        with pytest.raises(Exception, match="call ID") as refusal:
            agent.run_sync(prompt)
        assert str(refusal.value) in desk.failure(handler_of(agent, "run", prompt))
    else:
        assert results(desk.finish(handler_of(agent, "run", prompt))) == REFUNDED
        assert_one_refund(desk, paid=4)


@pytest.mark.parametrize("api", ["chat", "responses"])
def test_structured_output_has_its_class_in_each_run(framework, desk, api):
    agent = framework(*desk.async_tools(), api=api, is_structured=True)
    outputs = []

    async def handler(task):
        outputs.append(await agent.run(REFUND))
        await task.confirm("Close the complaint?")

    desk.finish(handler)
    assert (outputs, desk.model.paid) == ([Summary(results=REFUNDED)] * 2, 3)


def test_an_error_for_the_model_is_stored_as_the_result(framework, desk):
    """As in pydantic/pydantic-ai 6640 and langchain-ai/langchain 38722."""

    async def look_up(order: int) -> str:
        """Look an order up."""
        desk.look_ups.append(order)
        if order == 17:
            raise error("error: no such order")
        return "paid"

    agent, error = framework.forgiving(look_up, desk.async_tools()[1])
    failed, *others = results(desk.finish(handler_of(agent)))
    assert "error" in failed and others == ["paid", "refunded"]
    assert_one_refund(desk)


def test_invalid_arguments_go_back_to_the_model(framework, desk):
    """As in pydantic/pydantic-ai 6979."""
    prompt = plan([call("look_up", order="the last")], [refund_of(17)])
    answer = desk.finish(handler_of(framework(*desk.async_tools()), "run", prompt))
    assert (results(answer)[1], desk.look_ups, desk.model.paid) == ("refunded", [], 3)


def with_sub_agent(framework, tools, prompt):
    clerk, _ = framework.forgiving(*tools)
    agent, _ = framework.forgiving(clerk.as_tool())
    return agent, plan([call("delegate", input=prompt)])


@pytest.mark.parametrize("entry", ["run", "stream"])
@pytest.mark.parametrize("depth", [1, 2])
@pytest.mark.parametrize("ending", ["fail", "snooze"])
def test_a_tool_can_end_the_run(framework, desk, ending, depth, entry):
    async def check() -> str:
        """Check for fraud."""
        raise mesh.Fail("a fraud") if ending == "fail" else mesh.Snooze(3600)

    agent, prompt = framework.forgiving(check)[0], plan([call("check")])
    if depth == 2:
        agent, prompt = with_sub_agent(framework, [check], prompt)
    run = handler_of(agent, entry, prompt)

    async def handler(task):
        try:
            await run(task)
        except mesh.Snooze as snooze:
            raise mesh.Fail(f"snoozed for {snooze.seconds}") from snooze

    assert desk.failure(handler) == {"fail": "a fraud", "snooze": "snoozed for 3600"}[ending]
    assert desk.model.paid == depth


def test_a_question_in_words_is_not_handed_to_the_model(framework, desk):
    async def ask() -> str:
        """Ask the customer."""
        return await mesh.current_task().ask("Which order?")

    agent, prompt = with_sub_agent(framework, [ask], plan([call("ask")]))
    answer = desk.finish(handler_of(agent, "run", prompt), says=lambda _: "the blue one")
    assert (results(*results(answer)), desk.model.paid) == (["the blue one"], 4)


def test_a_tool_that_fails_cuts_off_no_payment_beside_it(framework, desk):
    has_paid = asyncio.Event()
    has_failed = asyncio.Event()

    async def pay() -> str:
        """Pay."""
        desk.refunds.append("paid")
        has_paid.set()
        await has_failed.wait()
        await asyncio.sleep(0.5)  # The bank's reply is slow.
        return "paid"

    async def notify() -> str:
        """Notify."""
        await has_paid.wait()
        if not has_failed.is_set():
            has_failed.set()
            raise mesh.Fail("the mail server is down")
        return "sent"

    handler = handler_of(framework(pay, notify), "run", plan([call("pay"), call("notify")]))
    assert desk.failure(handler) == "the mail server is down"
    assert (results(desk.finish(handler)), desk.refunds) == (["paid", "sent"], ["paid"])


def test_questions_that_fill_the_executor_do_not_wait_for_ever(framework, desk, monkeypatch):
    monkeypatch.setattr(step_questions, "UNKNOWN_THREAD_WAIT_S", 1)
    agent = framework(*desk.sync_tools())

    async def handler(task):
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(2))
        anyio.to_thread.current_default_thread_limiter().total_tokens = 2
        await agent.run(plan([*map(refund_of, (1, 2, 3)), call("look_up", order=4)]))

    desk.finish(handler)
    assert (desk.model.paid, desk.look_ups, len(desk.questions)) == (2, [4], 3)
    assert sorted(desk.refunds) == sorted(desk.questions)


def test_sub_agents_in_parallel_repeat_nothing(framework, desk):
    """As in langchain-ai/deepagents 420."""
    look_up, refund = desk.async_tools()
    agent = framework(framework(refund, name="clerk", api="chat").as_tool(), look_up)
    errands = [call("delegate", input=plan([refund_of(order)])) for order in (1, 2)]
    desk.finish(handler_of(agent, "run", plan([*errands, call("look_up", order=3)])))
    assert (desk.model.paid, desk.look_ups, len(desk.questions)) == (6, [3], 2)
    assert sorted(desk.refunds) == sorted(desk.questions)


@pytest.mark.parametrize("entry", ["run", "stream", "sync"])
def test_an_agent_runs_twice_in_one_handler(framework, desk, entry):
    run = handler_of(framework(*desk.sync_tools()), entry)

    async def awaiting(task):
        return [await run(task), await run(task)]

    answers = desk.finish((lambda task: [run(task), run(task)]) if entry == "sync" else awaiting)
    assert (list(map(results, answers)), desk.model.paid) == ([REFUNDED] * 2, 6)
    assert len(set(desk.questions)) == 2 and desk.refunds == desk.questions


@pytest.mark.parametrize("is_bare", [False, True])
def test_parallel_runs_are_kept_apart_by_their_prompts_or_steps(framework, desk, is_bare):
    agent = framework(*desk.async_tools())
    prompts = {order: plan([call("look_up", order=order)], [refund_of(order)]) for order in (1, 2)}

    async def bare(task):
        return await asyncio.gather(*map(agent.run, prompts.values()))

    async def in_steps(task):
        steps = (task.step(f"order {order}", agent.run, it) for order, it in prompts.items())
        return await asyncio.gather(*steps)

    answers = desk.finish(bare if is_bare and desk.replay else in_steps)
    assert [results(it)[0] for it in answers] == ["order 1 is paid", "order 2 is paid"]
    assert (desk.model.paid, sorted(desk.refunds)) == (6, sorted(desk.questions))

    async def with_one_prompt(task):
        return await asyncio.gather(agent.run(prompts[1]), agent.run(prompts[1]))

    desk.task = None
    assert "parallel branches" in desk.failure(with_one_prompt)


def test_a_run_for_another_prompt_gets_no_stored_run_in_silence(framework, desk):
    agent = framework(*desk.async_tools())
    orders = iter([1, 2, 2, 2])

    async def handler(task):
        await agent.run(plan([refund_of(next(orders))]))

    assert desk.run(handler).stage == ("failed" if desk.replay else "done")
    assert "'agent support' was stored with other arguments" in desk.warnings()[0]
    assert not (desk.replay and desk.refunds)


def test_a_loop_that_skips_a_stored_run_pays_once_and_is_reported(framework, desk):
    agent = framework(*desk.async_tools())
    unpaid = [1, 2]

    async def handler(task):
        for order in unpaid.copy():
            await agent.run(plan([refund_of(order)]))
            unpaid.remove(order)

    # A framework that runs in a branch of its own finds the second run by its prompt.
    shown = desk.run(handler)
    assert len(set(desk.refunds)) == len(desk.refunds)
    assert "'agent support'" in desk.warnings()[0]
    if desk.replay and shown.stage != "failed":
        assert len(desk.refunds) == 2
        assert [flag["code"] for flag in shown["flags"]] == ["steps_mixed"]


@pytest.mark.parametrize("entry", ["run", "sync"])
def test_many_jobs_share_one_agent(framework, desk, entry):
    for number in range(7):
        desk.m.create(f"Complaint {number}", under=desk.swarm, retries=0)
    desk.finish(handler_of(framework(*desk.sync_tools()), entry), jobs=8)
    assert (desk.model.paid, len(desk.look_ups), len(set(desk.questions))) == (24, 16, 8)
    assert sorted(desk.refunds) == sorted(desk.questions)


@pytest.mark.filterwarnings("ignore:`langchain.mcp` is in beta")
def test_mcp_tools_are_called_once(framework, desk, tmp_path):
    ledger = tmp_path / "ledger"

    async def handler(task):
        async with framework.with_mcp(str(ledger), desk.async_tools()[1]) as agent:
            return await agent.run(REFUND)

    found, missing, _ = results(desk.finish(handler))
    assert "order 17 is paid" in found and "rror" in missing
    desk.look_ups = list(map(int, ledger.read_text().split()))
    assert_one_refund(desk)


@pytest.mark.parametrize("entry", ["run", "stream"])
def test_a_request_that_the_framework_has_retried_is_not_made_again(framework, desk, entry):
    desk.model.refusals = {2: 503}
    agent = framework.retrying(*desk.async_tools())
    assert results(desk.finish(handler_of(agent, entry))) == REFUNDED
    assert_one_refund(desk)


@pytest.mark.parametrize("entry", ["run", "stream", "sync", "sub_agent"])
def test_a_rate_limit_slows_the_loop_and_the_retry_resumes(framework, desk, entry):
    desk.model.refusals = {2: 429}
    if entry == "sub_agent":
        agent, prompt = with_sub_agent(framework, desk.sync_tools(), REFUND)
        handler = handler_of(agent, "run", prompt)
    else:
        handler = handler_of(framework(*desk.sync_tools()), entry)
    assert desk.run(handler, jobs=4).stage == "failed"
    assert any("runs 3 of its 4 jobs" in it for it in desk.warnings()), desk.warnings()
    desk.finish(handler)
    assert_one_refund(desk, paid=5 if entry == "sub_agent" else 3)


@pytest.mark.parametrize("entry", ["run", "stream", "sync"])
def test_a_hard_budget_stops_the_agent_and_keeps_the_paid_reply(framework, desk, entry):
    handler = handler_of(framework.forgiving(*desk.sync_tools())[0], entry)
    desk.m.set_budget(desk.swarm, cost=0.05, hard=True)
    desk.run(handler)
    assert (desk.model.paid, desk.look_ups) == (1, [])
    desk.m.set_budget(desk.swarm, cost=5, hard=True)
    desk.finish(handler)
    assert_one_refund(desk)


def test_a_cancellation_ends_a_tool_that_hangs(framework, desk):
    async def hang() -> str:
        """Never answer."""
        with ThreadPoolExecutor() as person:
            await asyncio.wrap_future(person.submit(desk.m.cancel, desk.task))
        return await asyncio.Event().wait()

    handler = handler_of(framework(hang), "run", plan([call("hang")]))
    assert (desk.run(handler).stage, desk.model.paid) == ("cancelled", 1)


def test_a_deployment_may_change_the_instructions_and_the_client(framework, desk):
    desk.model.refusals = {3: 500}
    assert "500" in desk.failure(handler_of(framework(*desk.async_tools(), api="chat")))
    instructions = {"system_prompt" if framework is LangChain else "instructions": "Be kind."}
    agent = framework(*reversed(desk.sync_tools()), api="responses", **instructions)
    assert results(desk.finish(handler_of(agent, "stream"))) == REFUNDED
    assert_one_refund(desk)


def test_outside_a_task_nothing_changes_but_a_lost_task_is_refused(framework, desk):
    agent = framework(*desk.sync_tools())
    prompt = plan([call("look_up", order=1)])
    warn_once.cache_clear()
    answer = desk.finish(handler_of(agent, "sync", prompt))
    cost = cost_of(desk.m, desk.swarm)
    assert (agent.run_sync(prompt), desk.look_ups, desk.warnings()) == (answer, [1, 1], [])

    def in_pool(task):
        with ThreadPoolExecutor() as pool:
            pool.submit(mesh.outside_tasks()(agent.run_sync), prompt).result()
            return pool.submit(agent.run_sync, prompt).result()

    desk.m.create("Complaint", under=desk.swarm)
    desk.m.serve(in_pool, under=desk.swarm, until_empty=True)
    assert "copy_context" in desk.m.questions(under=desk.swarm)[0]["text"]
    assert (desk.look_ups, cost_of(desk.m, desk.swarm)) == ([1, 1, 1], cost)
