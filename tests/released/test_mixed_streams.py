"""A node of the last release holds the revision of a reply, and its readers lose that reply."""

import pytest

import mesh
from mesh.integrations.agent_run import AgentRun, request_name
from mesh.integrations.replies import emit_text
from tests.released.mixed import converge, mixed_mesh

pytestmark = [pytest.mark.slow, pytest.mark.integration, pytest.mark.timeout(300)]


def test_a_changed_reply_reads_the_same_on_a_node_of_the_last_release(tmp_path):
    def request():
        emit_text("request", "Rejected")
        return "Rejected"

    def handler(_task):
        run = AgentRun.begin_blocking("support", "Hi")
        run.reply_to(1, run.step_blocking(request_name(1), request)).settle("Accepted")

    with mixed_mesh(tmp_path) as (new, old):
        with mesh.connect(home=new.home) as m:
            task = m.create("Chat")
            m.serve(handler, under="/", until_empty=True)
        converge(new, old)
        for machine in (new, old):
            printed = machine.run("logs", task.id, "--emitted").stdout
            assert "Accepted" in printed and "Rejected" not in printed
