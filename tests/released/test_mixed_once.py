"""A member of 0.10.0 stores tickets and answers their questions, but counts as an absent host."""

import threading

import pytest

import mesh
from mesh.api.sdk.errors import Unsupported
from tests.once.shop import Bank
from tests.released.mixed import converge, mixed_mesh
from tests.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.integration, pytest.mark.timeout(300)]


def test_an_older_member_stores_tickets_and_passes_no_barrier(tmp_path):
    bank = Bank()
    bank.errors = [(False, TimeoutError())]
    with mixed_mesh(tmp_path, "0.10.0") as (new, old), mesh.connect(home=new.home) as m:
        swarm = m.create("Shop", kind="swarm").id
        m.set_majority(swarm, ["new"])
        task = m.create("A", under=swarm, input="A").id
        m.serve(bank.handler, under=swarm, until_empty=True)
        converge(new, old)
        old.ok("answer", task, "yes")
        converge(new, old)
        m.serve(bank.handler, under=swarm, until_empty=True)
        converge(new, old)
        assert (len(bank.entered), m.result(task)) == (2, bank.receipt())

        elsewhere = m.create("Elsewhere", kind="swarm").id
        m.create("C", under=elsewhere, input="C")
        converge(new, old)
        with mesh.connect(home=old.home) as on_old, pytest.raises(Unsupported, match=r"0\.11\.0"):
            on_old.serve(bank.handler, under=elsewhere, until_empty=True)

        m.set_majority(elsewhere, ["new", "old"])
        m.update(elsewhere, set={"when_apart": "continue"})
        converge(new, old)
        (waiting,) = m.list(under=elsewhere, kind="task")
        options = {"under": elsewhere, "until_empty": True}
        worker = threading.Thread(target=m.serve, args=[bank.handler], kwargs=options)
        worker.start()
        wait_until(lambda: "old must be upgraded to 0.11.0" in str(m.ask("why", node=waiting.id)))
        m.cancel(waiting)
        worker.join()
        assert len(bank.entered) == 2
