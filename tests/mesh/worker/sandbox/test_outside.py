"""What stays inside a confined attempt, and what the worker makes of trouble outside it."""

from __future__ import annotations

import json
import os

import pytest

from tests.mesh.worker.sandbox.logins import write
from tests.mesh.worker.sandbox.programs import FETCH
from tests.mesh.worker.sandbox.site import ADDRESS, MARKS

pytestmark = MARKS


def test_a_copied_files_secret_reaches_neither_the_log_nor_a_commit_message(site):
    site.sh(
        """
        echo DB_PASSWORD=postgres > .env.example; echo .env >> .gitignore
        git add .; git commit -qm example; git push -q; git config mesh.copy .env
        cp .env.example .env; echo PAY_KEY=made-up-secret >> .env
        """
    )
    write(site.clone / ".mcp.json", '{"env": {"GITHUB_TOKEN": "made-up-token"}}')
    site.start_node()
    task = site.task("Pay")
    tool = {"name": "remember", "arguments": {"text": "tool %s"}}
    call = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": tool})
    script = f""". ./.env; cp .mcp.json seen; echo ${{#PAY_KEY}} > source
        mesh comment $MESH_TASK_ID "command $PAY_KEY"
        printf '{call}\\n' $PAY_KEY | mesh mcp >&2
        echo DONE: answer $PAY_KEY on $DB_PASSWORD"""
    options = ("--agent", "custom", "--sandbox", "--land", "main", "--check", "true")
    run = site.work(*options, "--", "sh", "-ec", script)
    assert site.machine.ok("show", task)["stage"] == "done", run
    log, messages = site.machine.run("export").stdout, site.sh("git log main", site.origin)
    assert all(f"{way} (hidden)" in log for way in ("command", "tool", "answer")), log
    assert "made-up" not in log + messages and "(hidden) on postgres" in messages
    assert site.sh("git show main:source", site.origin) == str(len("made-up-secret"))
    assert json.loads(site.sh("git show main:seen", site.origin)) == {"env": {"GITHUB_TOKEN": ""}}


def test_after_setup_a_reviewers_words_are_masked_too(site):
    site.sh("echo PAY_KEY=made-up-secret > .env; git config mesh.copy .env")
    site.sh("git config mesh.check true")
    site.start_node()
    script = """. ./.env; grep -q '^You are reviewing' || { touch new; exec echo DONE: Yes; }
        mesh comment $MESH_TASK_ID "reviewer $PAY_KEY" >&2; echo "APPROVE: $PAY_KEY works" """
    site.machine.run(
        "setup", "--yes", "--agent", "custom", "--", "sh", "-c", script, cwd=site.clone
    )
    site.machine.ok("create", "Pay", cwd=site.clone)
    run, log = site.work(), site.machine.run("export").stdout
    assert "reviewer (hidden)" in log and "made-up" not in log, run


@pytest.mark.parametrize(("reaches_another", "stage"), [(False, "ready"), (True, "failed")])
def test_an_agent_that_reaches_no_host_uses_no_attempt(site, reaches_another, stage):
    hosts = [*[site.serve(site.origin).host] * reaches_another, f"{ADDRESS}:8099"]
    site.sh(f"git config mesh.allowHost '{' '.join(hosts)}'")
    site.start_node()
    task, script = site.task("Greet"), "".join(f"{FETCH} http://{host}/; " for host in hosts)
    run = site.work("--agent", "custom", "--sandbox", "--", "sh", "-c", f"{script} exit 1")
    assert site.machine.ok("show", task)["stage"] == stage, run
    assert run.returncode == (0 if reaches_another else 7)


def test_a_program_that_updates_itself_is_found_again(site):
    def install(version):
        file = f"~/.local/share/tool/{version}"
        site.sh(
            f"""
            mkdir -p ~/.local/bin ~/.local/share/tool; rm -f ~/.local/share/tool/*
            printf '#!/bin/sh\\necho {version}' > {file}; chmod +x {file}
            ln -sfn {file} ~/.local/bin/tool
            """
        )

    install(1)
    os.environ["PATH"] += f":{site.home}/.local/bin"
    shell = site.confine()
    assert shell.run("tool", site.clone).output.strip() == "1"
    install(2)
    assert shell.run("tool", site.clone).output.strip() == "2"
