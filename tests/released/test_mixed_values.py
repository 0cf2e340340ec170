"""Typed values keep each id, key, ticket and state hash of the last release."""

import json
from dataclasses import replace

import pytest

import mesh
from tests.released import typed_agents
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import release_python
from tests.released.typed_agents import ORDERS
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration]
READ = """
import json, mesh, sys
with mesh.connect(home=sys.argv[1]) as m:
    print(json.dumps(m.result(sys.argv[2])))
"""


def test_a_batch_that_is_submitted_again_after_the_upgrade_pays_nothing_twice(tmp_path):
    effects = []
    app, sell, pack = typed_agents.shop(effects.append)
    with mixed_mesh(tmp_path) as (new, old), mesh.connect(home=new.home) as m:
        app.swarm(m)
        converge(new, old)
        ids = json.loads(release_python("-P", typed_agents.__file__, old.home))
        converge(new, old)

        assert typed_agents.submit(m, sell, pack) == ids
        with pytest.raises(mesh.Conflict):
            pack.submit(m, ORDERS[1], key="first")
        for sale in ids[:2]:
            m.answer(sale, "yes")
        app.serve(m, until_empty=True, linger=0)
        assert (sell.map(m, ORDERS, key="march"), effects) == (["Zoë", "Zoë"], [])

        sale = sell.submit(m, replace(ORDERS[0], id=7))
        app.serve(m, until_empty=True, linger=0)
        packed = pack.submit(m, ORDERS[1])
        app.serve(m, until_empty=True, linger=0)
        converge(new, old)
        assert effects == ["look up 7", "pay 7", "pack 7", "pack 1"]
        assert old.ok("show", sale)["stage"] == "needs_answer"
        assert json.loads(release_python("-c", READ, old.home, packed)) == {
            "name": "Zoë",
            "email": None,
        }


def test_an_old_node_reads_the_stages_of_a_new_trigger(tmp_path):
    with mixed_mesh(tmp_path) as (new, old):
        new.ok("trigger", "add", "event", "stage = done", "--create", "Check {title}")
        converge(new, old)
        new.ok("down")
        old.ok("done", old.ok("create", "Index")["id"])
        wait_until(lambda: old.ok("list", "--where", "title = 'Check Index'"), pause_s=0.5)
