"""An export has the details of a typed input, and an import restores them."""

from decimal import Decimal

import pytest

import mesh
from cli.app import App
from cli.group import run
from mesh.testing import Cluster

pytestmark = [pytest.mark.full, pytest.mark.integration]


def test_an_imported_task_gets_its_input_in_the_class_that_was_sent(m, node_home, capsys, tmp_path):
    app, got = mesh.App("Prices"), []

    @app.handler
    def note(task: mesh.BlockingTask, price: str | Decimal) -> None:
        got.append(price)

    def command(home, *words):
        assert run(App(), ["--home", str(home), *words]) == 0
        return capsys.readouterr().out

    task = note.submit(m, Decimal("1.50"))
    (file := tmp_path / "plan.jsonl").write_text(command(node_home, "export", task))
    with Cluster(["b"]) as cluster, cluster.connect("b") as other:
        command(cluster.home("b"), "import", "list", str(file), "--under", app.swarm(other))
        app.serve(other, until_empty=True)

    assert got == [Decimal("1.50")]
