"""What a worker makes of a confined agent's rejected login."""

from __future__ import annotations

import json
import os

from tests.mesh.worker.sandbox.logins import STORE, program, write
from tests.mesh.worker.sandbox.programs import FETCH
from tests.mesh.worker.sandbox.site import MARKS

pytestmark = MARKS
REJECTED = {"type": "result", "is_error": True, "api_error_status": 401, "result": "Bad token"}
DONE = {"type": "result", "result": "DONE: Greeted."}


def work(site, script):
    program(site.folder, "claude", script)
    site.start_node()
    task, path = site.task("Greet"), f"{site.folder / 'bin'}:{os.environ['PATH']}"
    run = site.work("--agent", "claude", "--sandbox", PATH=path)
    return run, site.machine.ok("show", task)["stage"]


def test_the_cause_comes_before_a_refused_host(site):
    server = site.serve(site.origin)
    run, stage = work(site, f"{FETCH} http://{server.host}/; echo '{json.dumps(REJECTED)}'")
    assert (run.returncode, stage) == (7, "ready")
    assert f"claude: Bad token; the sandbox refused {server.host}" in run.stderr


def test_an_attempt_that_fails_on_a_replaced_token_starts_again(site):
    # The user's store is in the checkout, so that the agent can play the user's own session.
    store = site.clone / "store"
    write(store, json.dumps({"claudeAiOauth": {"accessToken": "old"}}))
    (site.home / STORE).parent.mkdir()
    (site.home / STORE).symlink_to(store)
    script = f"""grep -q new ~/{STORE} && exec echo '{json.dumps(DONE)}'
        sed -i s/old/new/ {store}; echo '{json.dumps(REJECTED)}'"""
    run, stage = work(site, script)
    assert (run.returncode, stage) == (0, "done"), run
    assert "its login was renewed" in run.stdout
