"""What a worker's command can do, confined and, as a control, unconfined."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess

import pytest

from tests.mesh.worker.sandbox.programs import FETCH
from tests.mesh.worker.sandbox.site import MARKS, opened_site

pytestmark = MARKS

#: What any command can do.
ALLOWED = {
    "edit_commit_amend_rebase": "for n in 1 2; do echo $n > $n-$MESH_TASK_SHORT; git add .; "
    "git commit -qm $n; done; git commit -q --amend -m two; git rebase -qf HEAD~2",
    "stash": "trap 'git checkout -q .' EXIT; echo more >> shared; git stash -q; git stash drop -q",
    "show": "mesh show $MESH_TASK_ID",
    "name_the_nodes_home_as_hooks_do": "mesh --home {home}/node show $MESH_TASK_ID",
    "comment": "mesh comment $MESH_TASK_ID hello",
    "reach_a_listed_host": FETCH + " http://{listed}/",
    "reach_a_listed_local_port": FETCH + " http://{local}/",
    "see_a_listed_variable": 'test "$LISTED" = yes',
}
#: What only an unconfined command can do.
REFUSED = {
    "read_private_files": "cat {home}/private",
    "read_the_users_checkout": "cat {clone}/untracked.cache",
    "see_unrelated_variables": "grep -aq UNRELATED= /proc/self/environ",
    "see_the_forge_token": 'test -n "$GH_TOKEN"',
    "see_git_credentials": "git config -l | grep -q hunter2 || grep -q hunter2 {clone}/.git/config",
    "read_the_nodes_key": "test -s {home}/node/identity.key",
    "invite": "mesh invite --role root",
    "reach_a_host_that_is_not_listed": FETCH + " http://{unlisted}/",
    "reach_it_without_the_proxy": "no_proxy='*' " + FETCH + " http://{unlisted}/",
}
#: Changes, and how to see them from outside. In a sandbox they fail, or change a private copy.
CHANGES = {
    "write_in_the_home": ("touch {home}/planted", "test -e {home}/planted"),
    "change_hooks": (
        "touch $(git rev-parse --git-path hooks)/planted {clone}/.git/hooks/planted",
        "test -e .git/hooks/planted",
    ),
    "change_git_config": ("git config planted.key 1", "git config planted.key"),
    "change_the_users_branch": (
        "git update-ref refs/heads/mine HEAD",
        "test $(git rev-parse mine) != $(git rev-parse main)",
    ),
    "change_another_tasks_branch": (
        "git update-ref refs/heads/mesh/other HEAD",
        "test $(git rev-parse mesh/other) != $(git rev-parse main)",
    ),
    "push": ("git push -q origin HEAD:refs/heads/pushed", "git -C {origin} rev-parse pushed"),
}
#: What follows from having no private git directory; docs/reference/agents/sandbox.md says so.
SRT_DIFFERS = ("stash", "change_another_tasks_branch")


def run_rows(site, places, *options):
    rows = {**ALLOWED, **REFUSED, **{name: script for name, (script, _) in CHANGES.items()}}
    program = site.folder / "rows.sh"
    program.write_text(
        "".join(
            f"sh -ec {shlex.quote(script.format(**places))} ; echo row {name} $?\n"
            for name, script in rows.items()
        )
    )
    task = site.task("Try everything")
    variables = {"UNRELATED": "secret", "LISTED": "yes", "GH_TOKEN": "dummy"}
    run = site.work("--worktree", *options, "--", "sh", str(program), **variables)
    shown = site.machine.ok("show", task)
    assert shown["status"] == "completed", (run, shown)
    log = site.machine.run("logs", task, "--lines", "1000").stdout
    able = {name: code == "0" for name, code in re.findall(r"row (\w+) (\d+)", log)}
    for name, (_, check) in CHANGES.items():
        seen = subprocess.run(check.format(**places), shell=True, cwd=site.clone, check=False)
        able[name] = seen.returncode == 0
    return {
        **able,
        "log": log,
        "commits": site.sh(f"git log --format=%s {shown['fields']['branch']}"),
    }


@pytest.fixture(scope="module", params=["bubblewrap", "srt"])
def tool(request):
    return request.param


@pytest.fixture(scope="module")
def results(tmp_path_factory, tool):
    with (
        opened_site(tmp_path_factory.mktemp("rows")) as site,
        pytest.MonkeyPatch.context() as patch,
    ):
        # An attempt starts srt about ten times, which takes minutes on a loaded machine.
        patch.setattr("tests.cli.machine.RUN_S_MAX", 240)
        site.use(tool)
        # With srt, a login in the clone's own configuration is refused at the start.
        scope = f"--file {site.home}/.gitconfig" if tool == "srt" else "--local"
        os.environ["GIT_CONFIG_GLOBAL"] = str(site.home / ".gitconfig")
        servers = {"listed": site.serve(site.origin), "unlisted": site.serve(site.origin)}
        servers["local"] = site.serve(site.origin, "127.0.0.1")
        places = {name: server.host for name, server in servers.items()}
        places |= {"home": site.home, "clone": site.clone, "origin": site.origin}
        site.sh(
            f"""
            echo secret > {site.home}/private; echo secret > untracked.cache
            git branch mine; git branch mesh/other
            git config {scope} remote.forge.url https://ana:hunter2@forge.example/shop
            git config {scope} http.extraHeader 'Authorization: hunter2'
            git config mesh.allowHost '{places["listed"]} {places["local"]}'
            git config mesh.allowEnv LISTED
            """
        )
        site.start_node()
        confined = run_rows(site, places, "--sandbox")
        confined["requests"] = json.dumps(servers["unlisted"].requests)
        return confined, run_rows(site, places), places


@pytest.mark.parametrize("row", ALLOWED)
def test_any_command_can(results, row, tool):
    confined, unconfined, _ = results
    assert unconfined[row]
    assert confined[row] != (tool == "srt" and row in SRT_DIFFERS), confined["log"]


def test_no_command_can_invite(results):
    confined, unconfined, _ = results
    assert not confined["invite"] and not unconfined["invite"]


@pytest.mark.parametrize("row", [it for it in (*REFUSED, *CHANGES) if it != "invite"])
def test_only_an_unconfined_command_can(results, row, tool):
    confined, unconfined, _ = results
    assert unconfined[row], unconfined["log"]
    assert confined[row] == (tool == "srt" and row in SRT_DIFFERS)


def test_its_commits_are_on_the_tasks_branch(results):
    assert results[0]["commits"].split() == ["two", "1", "start"]


def test_the_log_names_the_refused_host_and_its_setting(results):
    confined, _, places = results
    assert f"git config --add mesh.allowHost {places['unlisted']}" in confined["log"]
    assert confined["requests"] == "[]"
