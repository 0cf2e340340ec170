"""A trace continues through a node of the last release."""

import pytest

import mesh
from tests.mesh.api.sdk.tracing import spans  # noqa: F401 - a fixture
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(400)]


def test_an_older_node_carries_the_context_and_stores_the_steps(tmp_path, spans):  # noqa: F811
    with mixed_mesh(tmp_path) as (new, old), mesh.connect(home=new.home) as m:
        m.ask("stats", format="prometheus")
        task = m.create("Task", input=-1)
        converge(new, old)
        with mesh.connect(home=old.home) as on_old:
            on_old.serve(
                lambda task: task.step("call", abs, task.input), under="/", until_empty=True
            )
        converge(new, old)
        assert m.result(task) == 1
    assert spans.ancestry(spans.named("abs")[0]) == ["send", "process /", "abs"]
