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


def test_setup_asks_for_no_login_when_the_sandbox_has_refused_the_model(site):
    server = site.serve(site.origin)
    # An agent quotes the body of the proxy's 403, and takes that status for a bad login.
    said = {**REJECTED, "api_error_status": 403, "result": f"the sandbox refused {server.host}"}
    program(site.folder, "claude", f"{FETCH} http://{server.host}/; echo '{json.dumps(said)}'")
    write(site.clone / ".mesh/project.toml", 'target = "main"\ncheck = "true"\n[sandbox]\n')
    site.sh("git add -A && git commit -qm Confine && git push -q origin main")
    site.start_node()
    path = f"{site.folder / 'bin'}:{os.environ['PATH']}"
    run = site.machine.run("setup", "--yes", "--agent", "claude", cwd=site.clone, PATH=path)
    assert f"git config --add mesh.allowHost {server.host}" in run.stdout + run.stderr, run
    assert "log in" not in run.stdout + run.stderr


def test_setup_does_not_blame_the_hosts_that_codex_can_do_without(site):
    # The sandbox's proxy refuses the name, and looks nothing up.
    failure = {"type": "turn.failed", "error": {"message": "The reply was cut off"}}
    program(site.folder, "codex", f"{FETCH} http://ab.chatgpt.com/; echo '{json.dumps(failure)}'")
    write(site.clone / ".mesh/project.toml", 'target = "main"\ncheck = "true"\n')
    site.sh("git add -A && git commit -qm Confine && git push -q origin main")
    site.start_node()
    path = f"{site.folder / 'bin'}:{os.environ['PATH']}"
    run = site.machine.run("setup", "--yes", "--agent", "codex", cwd=site.clone, PATH=path)
    assert "The reply was cut off" in run.stdout + run.stderr, run
    assert "allowHost" not in run.stdout + run.stderr
