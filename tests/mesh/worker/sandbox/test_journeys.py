"""`mesh work --sandbox` and `mesh sandbox`, as a user runs them."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from mesh.core.errors import Unavailable
from mesh.observe.process_tree import ProcessTree
from mesh.observe.processes import identity, inspect_process, is_running
from tests.cli.machine import ROOT
from tests.mesh.worker.sandbox.programs import FETCH
from tests.mesh.worker.sandbox.site import MARKS
from tests.waiting import wait_until

pytestmark = MARKS


def test_set_up_command_check_and_hook_are_confined_and_the_task_lands(site):
    (site.home / "private").write_text("secret")
    confined = f"test ! -e {site.home}/private"
    site.sh(
        f"""
        git config mesh.sandbox true
        printf '#!/bin/sh\\n{confined}\\n' > pre-push.cache; chmod +x pre-push.cache
        ln -s ../../pre-push.cache .git/hooks/pre-push
        """
    )
    site.start_node()
    task = site.task("Greet")
    finish = {"name": "finish", "arguments": {"id": task, "outcome": "done", "text": "Said hi"}}
    call = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": finish})
    command = f"{confined} && echo hi > hi && echo '{call}' | mesh --home {site.machine.home} mcp"
    options = ("--land", "main", "--setup", confined, "--check", f"{confined} && grep hi hi")
    run = site.work(*options, "--", "sh", "-c", command)
    shown = site.machine.ok("show", task)
    assert shown["stage"] == "done", (run.stdout, run.stderr)
    assert "Said hi" in json.dumps(shown)
    assert site.sh("git show main:hi", site.origin) == "hi"


def test_a_failure_names_the_refused_host_and_its_setting(site):
    server = site.serve(site.origin)
    site.start_node()
    task = site.task("Fetch")
    site.work("--sandbox", "--", "sh", "-c", f"{FETCH} http://{server.host}/ 2>/dev/null")
    assert f"mesh.allowHost {server.host}" in site.machine.ok("show", task)["failure"]
    assert server.requests == []


def test_a_sandbox_that_cannot_start_claims_nothing(site):
    broken = site.folder / "programs" / "bwrap"
    broken.parent.mkdir()
    broken.write_text("#!/bin/sh\necho 'bwrap: setting up uid map: Permission denied' >&2; exit 1")
    broken.chmod(0o755)
    site.start_node()
    task = site.task("Wait")
    run = site.work("--sandbox", "--", "true", PATH=f"{broken.parent}:/usr/bin:/bin")
    assert run.returncode == 5
    assert "uid map" in run.stderr and "bwrap-userns-restrict" in run.stderr
    assert site.machine.ok("show", task)["attempts"] == []


def test_killing_the_worker_leaves_no_process_socket_or_proxy(site):
    site.start_node()
    site.task("Sleep")
    script = "(env -i setsid sleep 1000 &); touch started; sleep 1000"
    argv = ("mesh", "--home", site.machine.home, "work", "--sandbox", "--", "sh", "-c", script)
    with subprocess.Popen(argv, cwd=site.clone, start_new_session=True) as worker:
        try:
            wait_until((site.clone / "started").exists, within_s=120)
            members = ProcessTree("NO=marker", identity(worker.pid)).members()
            started = list(filter(None, map(inspect_process, members)))
            words = {word for child in started for word in child.command}
        finally:
            worker.send_signal(signal.SIGKILL)
    files = [Path(word) for word in words if word.startswith("/tmp/mesh-sandbox-")]
    assert "sleep" in words and any(path.suffix == ".sock" for path in files)
    wait_until(lambda: not any(is_running(child.process) for child in started), within_s=120)
    wait_until(lambda: not any(map(Path.exists, files)), within_s=120)


def test_a_stopped_command_has_time_to_clean_up(site):
    shell = site.confine()
    script = "trap 'sleep 0.2; touch cleaned; exit' TERM; echo ready; while :; do sleep 1; done"
    with pytest.raises(Unavailable):
        shell.run(script, site.clone, echo=lambda _: shell.stopping.set())
    assert (site.clone / "cleaned").exists()


@pytest.mark.parametrize("user", [0, 1234])
def test_the_policy_can_be_tried_by_hand(site, user):
    (site.home / "private").write_text("secret")
    script = "id -un; touch made; cat ~/private || cat /etc/shadow || exit 9"
    mapped = ("unshare", f"--map-user={user}", f"--map-group={user}") if user else ()
    argv = (*mapped, sys.executable, "-m", "cli", "sandbox", "--", "sh", "-c", script)
    run = subprocess.run(argv, cwd=site.clone, capture_output=True, text=True, check=False)
    assert (run.returncode, run.stdout) == (9, "user\n"), run.stderr
    assert (site.clone / "made").exists()


def test_a_dry_run_prints_the_policy_without_values(site):
    site.sh("git config mesh.allowHost shop.example")
    variables = {"ANTHROPIC_API_KEY": "dummy", "OTHER": "secret"}
    policy = site.machine.ok(
        "sandbox", "--agent", "claude", "--dry-run", cwd=site.clone, **variables
    )
    assert policy["hosts"][:2] == ["shop.example", "api.anthropic.com"]
    assert policy["write"][0] == str(site.clone) and "/usr" in policy["read"]
    assert "ANTHROPIC_API_KEY" in policy["variables"] and "OTHER" not in policy["variables"]


def test_a_validator_confines_the_gates(site):
    (site.home / "private").write_text("secret")
    site.start_node()
    task = site.task("Greet")
    site.machine.ok("gate", "add", "confined", "--run", f"test ! -e {site.home}/private")
    site.work("--worktree", "--", "touch", "hi")
    run = site.work("--sandbox", "--", "mesh", "gate", "check")
    assert site.machine.ok("show", task)["stage"] == "done", (run.stdout, run.stderr)


def test_a_spawned_process_can_have_the_strict_policy(site):
    (site.home / "private").write_text("secret")
    site.start_node()
    site.machine.ok("config", "set", "programs", "sh")
    script = "cat ~/private; mesh list; mesh create Planted; echo $GIVEN > seen; sleep 1000"
    options = ("--strict-sandbox", "--env", "GIVEN=yes")
    site.machine.ok("spawn", *options, "--", "sh", "-c", script, cwd=site.clone)
    wait_until(
        lambda: (site.clone / "seen").exists() and (site.clone / "seen").read_text(), within_s=120
    )
    log = site.machine.ok("logs", "sh")["text"]
    assert "secret" not in log and log.count("confined command cannot") == 1, log
    assert (site.clone / "seen").read_text() == "yes\n"
    assert site.machine.ok("stop", "sh")["status"] == "stopped"


def test_the_guides_wrapper_confines_and_the_task_lands(site):
    (site.home / "private").write_text("secret")
    guide = (ROOT / "docs/reference/agents/sandbox.md").read_text()
    wrapper = site.folder / "confine"
    wrapper.write_text("#!/bin/sh" + guide.partition("#!/bin/sh")[2].partition("```")[0])
    wrapper.chmod(0o755)
    site.start_node()
    task = site.task("Greet")
    confined = f'test ! -e {site.home}/private && test -z "$OTHER"'
    command = f"""set -e; {confined}; echo hi > hi; git add hi; git commit -m hi
        mesh comment $MESH_TASK_ID Hello; if mesh invite; then exit 1; fi
        if git config planted.key 1; then exit 1; fi"""
    options = ("--wrap", str(wrapper), "--land", "main", "--check", confined)
    run = site.work(*options, "--", "sh", "-c", command, OTHER="secret")
    assert site.machine.ok("show", task)["stage"] == "done", (run.stdout, run.stderr)
    assert site.sh("git show main:hi", site.origin) == "hi"


def test_planner_implementer_and_reviewer_are_confined(site):
    (site.home / "private").write_text("secret")
    plan = json.dumps([{"title": "Greet", "acceptance_criteria": "It greets", "files": ["hi"]}])
    agent = site.folder / "agent"
    agent.write_text(
        f"""#!/bin/sh -e
        prompt=$(cat); test ! -e {site.home}/private; git status >&2; mesh show $MESH_TASK_ID >&2
        case $MESH_TASK_TITLE in
          Goal) printf '```json\\n%s\\n```\\nDONE: planned\\n' '{plan}';;
          Greet) echo hi > hi; echo 'DONE: greeted';;
          *) grep -q hi hi; if mesh done $MESH_TASK_ID >&2; then exit 1; fi; echo 'APPROVE: fine';;
        esac"""
    )
    agent.chmod(0o755)
    site.start_node()
    site.machine.ok("gate", "add", "review", "--review", "Check it")
    goal, options = site.task("Goal", "--breakdown"), ("--sandbox", "--agent", "custom")
    runs = [site.work(*options, "--land", "main", "--", str(agent))]
    site.machine.ok("--session", "ana", "review", goal, "--approve")
    runs += [
        site.work(*options, *more, "--", str(agent)) for more in (["--land=main"], ["--checks"])
    ]
    runs.append(site.machine.run("land", "main", "--sandbox", cwd=site.clone))
    assert "✓ landed" in runs[-1].stdout, [run.stdout + run.stderr for run in runs]


def test_a_confined_command_proposes_a_follow_up_in_a_linked_clone(site):
    site.start_node()
    project = site.machine.ok("create", "Shop", "--kind", "project")["id"]
    site.machine.ok("link", project, cwd=site.clone)
    task = site.task("Greet", "--under", project)
    run = site.work(
        "--sandbox", "--worktree", "--", "mesh", "create", "More", "--discovered-from", task
    )
    assert [row["title"] for row in site.machine.ok("review")] == ["More"], run
