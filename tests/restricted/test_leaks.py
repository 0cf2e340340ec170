"""
A restricted member is the only route between two full readers, and learns nothing of their work.

A new operation or argument joins this test by itself.
"""

import base64
import shutil
from contextlib import suppress

import pytest

import mesh
from mesh.core.errors import MeshError
from mesh.core.inputs import ReadRemote
from mesh.node.clock import wall_ms
from mesh.node.file_subjects import file_subject, log_subject, pack_subject
from mesh.node.output_server import RunKey, read_subject
from mesh.node.restore import restore_home
from mesh.operations.specs import OPERATIONS
from mesh.testing import Cluster
from mesh.testing.virtual.turns import patiently
from mesh.worknode.syntax.text import id_bytes
from tests.restricted.canaries import answers, canary, found_in, plant, stored_in, tap

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(600)]

#: The calls of at least these operations must have put their canaries into the log.
PLANTED = {
    *("create", "update", "comment", "done", "fail", "ask", "answer", "send", "file_send", "emit"),
    *("remember", "tell", "view_save", "schedule", "trigger_add", "import_items", "landing_reject"),
}


class Scene:
    def __init__(self, cluster, traffic):
        self.cluster = cluster
        self.traffic = traffic
        self.runs = []
        with cluster.connect("office") as m:
            self.secret, self.shared, self.lent = (
                m.create(it, kind="swarm") for it in (canary("project"), "Shared", "Lent")
            )
            m.create("Page", under=self.shared, input=canary("own"))

    def work(self, stage, under=None):
        """Let the office run a task with a log, a stream, steps and a file."""

        def handle(task):
            task.log(canary("log", stage))
            task.emit(canary("stream", stage))
            task.step(canary("step", stage), lambda: canary("value", stage))
            return canary("result", stage)

        with self.cluster.connect("office") as m:
            swarm = m.create("Runs", kind="swarm", under=under or self.secret)
            task = m.create(canary("title", stage), under=swarm, key=canary("key", stage))
            (file,) = m.attach(task, data=canary("file", stage).encode(), name="file")
            m.serve(handle, under=swarm, until_empty=True)
        self.runs.append((stage, task.id, file["id"]))

    def plant(self, stage, operations):
        with self.cluster.connect("office", session="agent") as m:
            plant(m, self.secret, stage, operations)
        self.work(stage)

    def restore(self, name, backup):
        self.cluster.kill(name)
        shutil.rmtree(self.cluster.home(name))
        restore_home(backup, self.cluster.home(name), wall_ms())
        self.cluster.restart(name)

    def read_through_member(self):
        """The branch gets the last task's file and output, which only the office has."""
        stage, task, file = self.runs[-1]
        with self.cluster.connect("branch") as m:
            content = base64.b64decode(m.ask("file_read", file=file)["content"])
            assert content.decode() == canary("file", stage)
            assert canary("stream", stage) in str(list(m.stream(task)))
            assert canary("log", stage) in str(m.ask("task_log", node=task))

    def ask_for_files(self):
        """The member asks for what it has seen pass by, without the checks of its commands."""
        office = self.cluster._nodes["office"].node_key

        async def ask(node):
            for _, task_text, file_text in self.runs:
                task, file = id_bytes(task_text), id_bytes(file_text)
                subjects = [file_subject(file), pack_subject([file]), log_subject(task, office, 1)]
                for it in (*subjects, read_subject(RunKey(task, office, 1))):
                    with suppress(MeshError):
                        await node.request(lambda n, it=it: ReadRemote(n, it, (office,), 0, 9_999))

        self.cluster._thread("rent").call(ask)

    def require_no_leak(self):
        self.cluster.converge(300)
        self.read_through_member()
        self.ask_for_files()
        _, task, file = self.runs[-1]
        with self.cluster.connect("rent") as m:
            said = answers(m, ["/", self.shared.id, self.secret.id, task, file])
        places = {
            "answers": [said],
            "home": stored_in(self.cluster.home("rent")),
            "traffic": self.traffic.copy(),
        }
        assert {name: found_in(it) for name, it in places.items()} == {it: {"own"} for it in places}


@pytest.mark.parametrize(
    "early",
    [pytest.param(PLANTED, id="some"), pytest.param(OPERATIONS, id="all", marks=pytest.mark.slow)],
)
def test_no_text_of_another_subtree_reaches_the_member(monkeypatch, tmp_path, early):
    """The operations *early* are called before the conversion, and all of them after it."""
    traffic = tap(monkeypatch, "rent")
    with Cluster(["office", "branch"], virtual=True) as cluster, patiently():
        scene = Scene(cluster, traffic)
        scene.plant("plain", sorted(early))
        cluster.converge()
        with cluster.connect("branch") as branch:
            branch.ask("backup", file=str(tmp_path / "plain"))
        cluster.invite("rent", under=scene.shared, role="worker")
        cluster.unlink("office", "branch")
        scene.require_no_leak()

        scene.plant("converted", OPERATIONS)
        scene.require_no_leak()
        planted = found_in(stored_in(cluster.home("branch")))
        for stage in ("plain", "converted"):
            names = {it.removesuffix(stage) for it in planted if it.endswith(stage)}
            assert {it for it in PLANTED if not any(n.startswith(it) for n in names)} == set()

        with cluster.connect("rent") as rent:
            rent.ask("backup", file=str(tmp_path / "member"))
        cluster.sleep(120)
        with cluster.connect("office") as m:
            m.create("Keeps the page open", under=scene.shared)
            assert m.ask("prune", older_than="1s", yes=True)["items"]
        scene.work("pruned")
        scene.require_no_leak()

        scene.restore("rent", tmp_path / "member")
        scene.work("restored")
        scene.require_no_leak()

        with cluster.connect("office") as m:
            m.ask("grant", who="rent", on=scene.lent.id, role="observer")
            cluster.converge()
            m.ask("revoke", who="rent", on=scene.lent.id, yes=True)
        scene.work("revoked", under=scene.lent)
        scene.require_no_leak()

        # This home is plain again, and writes and sends as if nothing had happened.
        scene.restore("branch", tmp_path / "plain")
        cluster.sleep(120)
        assert found_in(traffic.copy()) == {"own"}
        cluster.link("office", "branch")
        scene.work("late")
        scene.require_no_leak()
        with cluster.connect("rent") as rent, pytest.raises(mesh.NotFound):
            rent.show(scene.secret)
