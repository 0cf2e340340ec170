"""A node and a worker of 0.10.0 continue a task that has a patch, or that was rewound."""

import json

import pytest

import mesh
from tests.released.mixed import converge, mixed_mesh
from tests.released.release import release_python

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]

OLD_WORKER = """
import json, sys, mesh
paid = []
def handler(task):
    task.step("assess", paid.append, "assess")
    task.receive()
    task.step("pay", paid.append, "pay")
    task.receive()
with mesh.connect(home=sys.argv[1]) as m:
    m.serve(handler, under="/Shop", replay=True, until_empty=True)
print(json.dumps(paid))
"""


def test_an_older_worker_pays_for_no_kept_step(tmp_path, monkeypatch):
    paid = []

    def handler(task):
        task.step("assess", paid.append, "assess")
        if has_fee := task.patched("fee"):
            task.step("fee", paid.append, "fee")
        task.receive()
        task.step("pay", paid.append, "pay")
        task.receive()
        return has_fee

    def old_pays():
        converge(new, old)
        payments = json.loads(release_python("-c", OLD_WORKER, old.home, release="0.10.0"))
        converge(new, old)
        return payments

    monkeypatch.setenv("MESH_WORKER_VERSION", "2")
    with mixed_mesh(tmp_path, "0.10.0") as (new, old), mesh.connect(home=new.home) as m:
        task = m.create("Refund", under=m.create("Shop", kind="swarm"))
        m.serve(handler, under="/Shop", replay=True, until_empty=True)
        m.send(task, 1)
        assert old_pays() == ["pay"]
        m.send(task, 2)
        m.serve(handler, under="/Shop", replay=True, until_empty=True)
        assert (m.result(task), paid) == (False, ["assess", "fee"])

        new.ok("redrive", task.id, "--from", "pay")
        assert old_pays() == ["pay"]
        assert old.ok("show", task.id)["stage"] == "done"

        # The older node knows neither a version nor a patch.
        late = m.create("Late", under="/Shop")
        converge(new, old)
        refusal = pytest.raises(mesh.Precondition, match=r"task\.patched needs a node")
        with mesh.connect(home=old.home) as on_old, refusal:
            on_old.serve(handler, under="/Shop", replay=True, until_empty=True)
        converge(new, old)
        m.cancel(late)
        new.ok("redrive", late.id, "--resume")
        assert old_pays() == []

        chat = m.create("Chat", under=m.create("Chats", kind="swarm"))
        m.serve(
            lambda it: it.receive() if it.input else it.restart(1), under="/Chats", until_empty=True
        )
        m.cancel(chat)
        with pytest.raises(mesh.Precondition, match="would begin it from its first input: old"):
            m.redrive(chat, resume=True)
