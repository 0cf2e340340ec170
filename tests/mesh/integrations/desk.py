"""A shop's tools, and the person who answers their questions. Both keep a ledger."""

import json

import pytest

import mesh

RUNS_MAX = 8


def results(answer):
    return json.loads(answer)["results"]


class Desk:
    """Runs one task at a time. *replay* is passed to `serve`."""

    def __init__(self, m, model, caplog, replay):
        self.m = m
        self.model = model
        self.caplog = caplog
        self.replay = replay
        self.swarm = m.create("Support", kind="swarm")
        self.task = None
        self.look_ups = []
        self.refunds = []
        self.questions = []

    def _looked_up(self, order):
        self.look_ups.append(order)
        return f"order {order} is paid"

    def _refunded(self, question):
        self.refunds.append(question)
        return "refunded"

    def async_tools(self):
        async def look_up(order: int) -> str:
            """Look an order up."""
            return self._looked_up(order)

        async def refund(order: int, amount: int) -> str:
            """Refund an order."""
            question = f"Refund ${amount} for order {order}?"
            return self._refunded(question) if await mesh.current_task().confirm(question) else "no"

        return look_up, refund

    def sync_tools(self):
        def look_up(order: int) -> str:
            """Look an order up."""
            return self._looked_up(order)

        def refund(order: int, amount: int) -> str:
            """Refund an order."""
            question = f"Refund ${amount} for order {order}?"
            return self._refunded(question) if mesh.current_task().confirm(question) else "no"

        return look_up, refund

    def run(self, handler, says=lambda _: "yes", **options):
        """Serve the task, or redrive it, until it has no question. Return it as it is then."""
        m = self.m
        if self.task is None:
            self.task = m.create("Complaint", under=self.swarm, retries=0)
        elif m.show(self.task).stage == "failed":
            m.redrive(self.task)
        for _ in range(RUNS_MAX):
            m.serve(handler, under=self.swarm, until_empty=True, replay=self.replay, **options)
            asked = m.questions(under=self.swarm)
            if not asked:
                return m.show(self.task)
            for question in asked:
                self.questions.append(question["text"])
                m.answer(question, says(question["text"]))
        raise AssertionError(f"the agent keeps asking: {self.questions}")

    def finish(self, handler, **options):
        """Return the task's result. It must have no warning or flag, and the provider's cost."""
        self.caplog.clear()
        shown = self.run(handler, **options)
        outcome = (shown.stage, shown["flags"], self.warnings())
        assert outcome == ("done", [], []), outcome
        cost = cost_of(self.m, self.swarm)
        assert cost == pytest.approx(self.model.bill.usd, rel=0.01), (cost, self.model.bill.usd)
        return self.m.result(self.task)

    def failure(self, handler):
        assert self.run(handler).stage == "failed"
        with pytest.raises(mesh.TaskFailed) as failed:
            self.m.result(self.task)
        return failed.value.reason

    def objection(self, handler):
        """Return why the task fails; with `replay=False`, its only warning."""
        if self.replay:
            return self.failure(handler)
        assert self.run(handler).stage == "done"
        [warning] = self.warnings()
        return warning

    def warnings(self):
        return [it.getMessage() for it in self.caplog.records if it.name == "mesh"]


def cost_of(m, swarm):
    return m.ask("report", node=swarm.id)["usage"].get("estimated_cost_usd", 0)
