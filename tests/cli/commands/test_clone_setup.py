"""`mesh setup` in a repository, and the trial run of `mesh doctor`, as real processes."""

from __future__ import annotations

import json
import os
import pty
import subprocess
import sys

import pytest

from mesh.observe.processes import identity
from mesh.storage.worker_registry import Registration
from mesh.worker.git.clones.repository import Repository
from mesh.worker.project.file import PATH, parse
from tests.cli.commands.clones import (
    CUSTOM,
    MAKEFILE,
    PUSH,
    _isolated,
    accepted,
    failures,
    set_up,
    shop,
    work,
)
from tests.cli.machine import LOOPBACK_ONLY, ROOT
from tests.mesh.worker.git.projects import clone, landed_titles, sh
from tests.mesh.worker.sandbox.site import opened_site
from tests.released.mixed import converge

__all__ = ["_isolated", "shop"]


pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]


def at_terminal(machine, folder, answers, *arguments):
    ours, theirs = pty.openpty()
    try:
        os.write(ours, "".join(f"{answer}\n" for answer in answers).encode())
        return subprocess.run(
            [sys.executable, "-m", "cli", "--home", machine.home, "setup", *arguments],
            stdin=theirs,
            cwd=folder,
            env={**os.environ, "PYTHONPATH": str(ROOT), "MESH_PROFILE": "development"},
            capture_output=True,
            text=True,
            check=False,
            timeout=400,
        )
    finally:
        os.close(ours)
        os.close(theirs)


def test_it_does_all_that_is_missing_once_and_commits_nothing(machine, shop):
    first, head = machine("first"), sh(shop, "git rev-parse HEAD")
    code, data = set_up(first, shop)
    assert (code, data["changed"], bool(data["recovery_code"])) == (0, True, True)
    values = {"target": "main", "check": "make test", "sandbox": True}
    assert parse((shop / PATH).read_bytes()) == accepted(shop) == values
    assert sh(shop, "git rev-parse HEAD; git status --short") == f"{head}\n?? .mesh/"
    assert sh(shop, "git check-ignore output") == "output"
    assert first.ok("link", cwd=shop)["id"] == data["project"]
    assert [gate["name"] for gate in first.ok("gate", "list")["gates"]] == ["review"]
    assert first.ok("breakdown", "judge", "--on", "/shop")["required"]

    first.ok("gate", "remove", "review", "--on", "/shop")
    again = first.ok("setup", cwd=shop)
    assert (again["changed"], again["project"]) == (False, data["project"])
    assert first.ok("gate", "list")["gates"] == []


@pytest.mark.full
def test_without_agreement_nothing_changes(machine, shop):
    first = machine("first")
    unasked = first.run("setup", *CUSTOM, cwd=shop)
    declined = at_terminal(first, shop, ["n"], *CUSTOM)
    assert (unasked.returncode, declined.returncode) == (2, 1)
    assert all(text in declined.stderr for text in ("mesh join", 'check = "make test"'))
    assert not (first.home.exists() or (shop / ".mesh").exists())
    assert "agent" not in sh(shop, "git config --local --list")


@pytest.mark.full
@pytest.mark.netns
def test_a_second_machine_needs_three_commands(machine, tmp_path):
    with opened_site(tmp_path) as site:
        first, second = site.machine, machine("second")
        site.resources.callback(first.end)
        site.resources.callback(second.end)
        site.sh(f"{MAKEFILE}; {PUSH}")
        assert set_up(first, site.clone)[0] == 0
        site.sh(PUSH)
        ticket = first.run("invite").stdout.strip()
        good, bad = (
            first.ok("create", title, "--set", "max_retries=0", cwd=site.clone)["id"]
            for title in ("good", "bad")
        )
        folder = clone(site.origin, "another-name")

        second.ok("join", ticket, *LOOPBACK_ONLY)
        assert set_up(second, folder)[0] == 0
        work(second, folder)

        # Only the founder may approve.
        converge(second, first)
        work(first, site.clone)
        assert landed_titles(site.origin) == ["good"]
        assert [first.ok("show", task)["stage"] for task in (good, bad)] == ["done", "failed"]
        assert len(first.ok("list", "--kind", "project")) == 1
        assert sh(folder, "git status --short") == ""


@pytest.mark.full
def test_a_script_accepts_hosts_but_no_files_or_variables(running, shop):
    (shop / ".mesh").mkdir()
    text = 'check = "true"\ncopy = [".env"]\n[sandbox]\nhosts = ["a.example"]\nenv = ["KEY"]\n'
    (shop / PATH).write_text(text)
    sh(shop, PUSH)
    assert set_up(running, shop)[0] == 0
    assert accepted(shop).keys() == {"check", "sandbox", "sandbox.hosts"}
    assert sh(shop, "git config mesh.target") == "main"
    asked = at_terminal(running, shop, ["y"])
    assert (asked.returncode, 'sandbox.env = ["KEY"]' in asked.stderr) == (0, True), asked
    assert set_up(running, shop)[1]["changed"] is False
    assert accepted(shop)["copy"] == (".env",)
    assert (shop / PATH).read_text() == text


@pytest.mark.full
def test_a_task_cannot_have_its_own_file_accepted(running, shop):
    assert set_up(running, shop)[0] == 0
    sh(shop, f"""{PUSH}; git switch -qc mesh/abcd1234-x; echo 'check = "true"' > {PATH}""")
    sh(shop, "git commit -qam weaker; git switch -q --detach")
    assert set_up(running, shop)[1]["settings"]["check"] == "make test"
    sh(shop, "git worktree add -q .worktrees/abcd1234 mesh/abcd1234-x")
    assert set_up(running, shop / ".worktrees/abcd1234")[0] == 6
    assert accepted(shop)["check"] == "make test"


@pytest.mark.full
@pytest.mark.parametrize(
    ("lines", "name", "remedy"),
    [
        ('setup = "no-such-tool"\ncheck = "true"', "setup", "install"),
        ('check = "test -e uncommitted"', "check", ".nvmrc"),
        ('check = "sleep 600"\ncheck-timeout = 1', "check", "check-timeout"),
        ('target = "main"', "check", "add check"),
    ],
)
def test_a_failure_has_its_remedy_and_doctor_repeats_it(running, shop, lines, name, remedy):
    sh(shop, "mkdir .mesh; touch uncommitted .nvmrc")
    (shop / PATH).write_text(lines)
    code, data = set_up(running, shop)
    assert (code, list(failures(data["trial"]))) == (1, [name])
    assert remedy in failures(data["trial"])[name]
    again = running.run("--json", "doctor", cwd=shop)
    assert (again.returncode, list(failures(json.loads(again.stdout)["data"]))) == (1, [name])
    assert name not in {finding["check"] for finding in running.ok("doctor", cwd=shop.parent)}


@pytest.mark.full
def test_the_file_is_not_written_through_a_link(running, shop, tmp_path):
    sh(shop, "echo mine > ../notes; mkdir .mesh; ln -s ../../notes .mesh/project.new")
    assert set_up(running, shop)[0] == 0
    assert (tmp_path / "notes").read_text() == "mine\n"


@pytest.mark.full
def test_the_trial_run_works_beside_a_lander(running, shop):
    with Repository.open(shop).lock("landing"):
        assert set_up(running, shop)[0] == 0
    assert len(sh(shop, "git worktree list").splitlines()) == 1


@pytest.mark.full
@pytest.mark.parametrize(
    ("script", "code"),
    [
        (f"mkdir .mesh; echo 'chek = 1' > {PATH}", 2),
        ("git remote rename origin a; git remote add b ../none; git branch --unset-upstream", 5),
        ("git init -q --bare ../empty; git remote set-url origin ../empty", 5),
        ("git rev-parse HEAD > .git/shallow", 5),
        ("rm -rf .git", 5),
    ],
)
def test_a_mistake_is_reported_before_anything_changes(machine, shop, script, code):
    sh(shop, script)
    first = machine("first")
    found, error = set_up(first, shop)
    assert (found, bool(error["hint"]), first.home.exists()) == (code, True, False), error


@pytest.mark.parametrize(
    "arguments",
    [("--check",), ("vim",), ("--agent", "vim"), ("--agent", "custom"), ("claude", "b")],
)
def test_wrong_arguments_are_usage_errors(machine, shop, arguments):
    assert machine("first").run("setup", *arguments, cwd=shop).returncode == 2


@pytest.mark.full
@pytest.mark.parametrize(
    "script",
    [
        "git remote rename origin upstream; git switch -qc feature",
        "git remote remove origin",
    ],
)
def test_a_clone_without_origin_lands(running, shop, script):
    sh(shop, script)
    code, data = set_up(running, shop)
    assert (code, data["settings"]["target"]) == (0, "main")
    task = running.ok("create", "good", cwd=shop)["id"]
    work(running, shop)
    assert running.ok("show", task)["stage"] == "done"


@pytest.mark.full
def test_each_repository_has_one_project(running, shop, tmp_path):
    earlier = running.ok("create", "Shop", "--kind", "project")["id"]
    running.ok("create", "Old", "--under", earlier)
    assert set_up(running, shop)[1]["project"] == earlier
    assert running.ok("gate", "list")["gates"] == []
    sh(tmp_path, "git init -q -b main other/shop; cd other/shop; git config mesh.sandbox false")
    sh(tmp_path / "other/shop", f"{MAKEFILE}; git add .; git commit -qm other")
    assert set_up(running, tmp_path / "other/shop")[1]["project"] != earlier
    assert running.ok("show", "/Shop")["id"] == earlier


@pytest.mark.full
@pytest.mark.netns
def test_a_person_can_allow_a_refused_host_and_a_script_cannot(tmp_path):
    with opened_site(tmp_path) as site:
        site.start_node()
        server = site.serve(site.clone)
        fetch = f"from urllib.request import urlopen; urlopen('http://{server.host}/shared')"
        (site.clone / "Makefile").write_text(f'test:\n\tpython3 -c "{fetch}"\n')
        site.sh(PUSH)
        code, data = set_up(site.machine, site.clone)
        assert (code, server.requests) == (1, [])
        assert server.host in failures(data["trial"])["check"]
        asked = at_terminal(site.machine, site.clone, ["y"])
        assert (asked.returncode, server.requests) == (0, ["/shared"]), asked
        assert parse((site.clone / PATH).read_bytes())["sandbox.hosts"] == (server.host,)


@pytest.mark.full
def test_a_sandbox_that_cannot_start_runs_nothing(running, shop, tmp_path):
    sh(shop, f"git config mesh.wrap false; printf 'test:\\n\\ttouch {tmp_path}/ran' > Makefile")
    sh(shop, PUSH)
    code, data = set_up(running, shop)
    assert (code, list(failures(data["trial"]))) == (1, ["sandbox"])
    assert not (tmp_path / "ran").exists()


def budget_of(machine):
    (budget,) = machine.ok("budget", "show")
    return budget.get("hard"), budget["period_s"], budget["limits"]


@pytest.mark.full
def test_a_person_is_asked_once_whether_to_work_unattended(running, shop):
    asked = at_terminal(running, shop, ["y", "", "nan", "$7.50", "y"], *CUSTOM)
    assert asked.returncode == 0, asked
    assert budget_of(running) == (True, 86_400, {"runs": 200, "tokens": None, "cost_usd": 7.5})
    assert running.ok("budget", "show")[0]["per_task_usd"] == 1.5
    assert not running.run("create", "Goal", "--breakdown", cwd=shop).stderr
    again = json.loads(at_terminal(running, shop, [], "--json").stdout)["data"]
    assert (again["changed"], again["unattended"]) == (False, True)


@pytest.mark.full
def test_a_script_keeps_approvals_until_it_asks_and_then_keeps_the_limits(running, shop):
    assert not set_up(running, shop)[1]["unattended"]
    assert budget_of(running) == (True, 86_400, {"runs": 200, "tokens": None, "cost_usd": 50})
    assert "--unattended" in running.run("create", "Goal", "--breakdown", cwd=shop).stderr
    limits = "--cost", "5", "--tokens", "9", "--per", "week"
    assert "hard" not in running.ok("budget", "set", "/shop", *limits, "--no-hard")
    assert set_up(running, shop, "--unattended")[1]["unattended"]
    assert budget_of(running) == (True, 604_800, {"runs": 200, "tokens": 9, "cost_usd": 5})
    assert set_up(running, shop, "--unattended", "--budget", "8")[1]["changed"]
    assert budget_of(running) == (True, 86_400, {"runs": 200, "tokens": 9, "cost_usd": 8})
    assert running.ok("budget", "show")[0]["per_task_usd"] is None


@pytest.mark.parametrize(
    "words",
    ["--budget 5", "--unattended --budget 0", "claude --unattended", "--remove --unattended"],
)
def test_a_wrong_wish_to_work_unattended_changes_nothing(machine, shop, words):
    first = machine("first")
    assert (set_up(first, shop, *words.split())[0], first.home.exists()) == (2, False)


@pytest.mark.full
def test_every_way_to_create_tasks_puts_them_into_the_project(running, shop):
    project = set_up(running, shop)[1]["project"]
    running.ok("batch", '[{"title": "batch"}]', cwd=shop)
    running.ok(
        "trigger", "add", "cron", "0 3 1 1 *", "--create", "x", "--name", "trigger", cwd=shop
    )
    params = {"name": "create", "arguments": {"title": "tool"}}
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    running.run("mcp", stdin=f"{json.dumps(call)}\n", cwd=shop)
    for title in ("batch", "trigger", "tool"):
        assert running.ok("show", f"/shop/{title}")["parent"] == project


@pytest.mark.full
def test_removal_undoes_the_set_up_and_keeps_all_work(running, shop):
    before, project = sh(shop, "git config --local --list"), set_up(running, shop)[1]["project"]
    task = running.ok("create", "good", cwd=shop)["id"]
    sh(
        shop,
        "git worktree add -qb mesh/abcdefgh-x .worktrees/abcdefgh; touch .worktrees/abcdefgh/a",
    )
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=shop) as worker:
        Registration(running.home, identity(worker.pid)).write()
        sh(shop, "git worktree add -q ../side")
        assert running.run("setup", "--remove", cwd=shop.parent / "side").returncode == 5
    assert [running.ok("setup", "--remove", cwd=shop)["changed"] for _ in "12"] == [True, False]
    assert sh(shop, "git config --local --list") == before
    assert running.run("link", cwd=shop).returncode == 5
    assert (shop / ".worktrees/abcdefgh/a").exists() and (shop / PATH).exists()
    assert set_up(running, shop)[1]["project"] == project == running.ok("show", task)["parent"]


@pytest.mark.full
def test_a_dropped_step_is_offered_again_until_it_passes(running, shop):
    rules = "test:\n\ttest $$CI = true\ntest-db:\n\ttest -e $$TMPDIR/db\nlint:\n\tfalse\n"
    (shop / "Makefile").write_text(rules)
    (shop / ".gitlab-ci.yml").write_text("a: {script: [make test, make test-db, make lint]}")
    sh(shop, PUSH)
    lint = {"`make lint` (.gitlab-ci.yml)": "fails here"}
    both = {"`make test-db` (.gitlab-ci.yml)": "fails here", **lint}
    assert set_up(running, shop)[1]["left_out"] == both
    assert running.ok("setup", "--left-out", cwd=shop) == {"left_out": both}

    sh(shop, f"""sed -i '1i start = "touch $TMPDIR/db" # Ours' {PATH}; {PUSH}""")
    declined = at_terminal(running, shop, ["y", "n", "n"], "--json")
    assert json.loads(declined.stdout)["data"]["left_out"] == both
    assert sh(shop, "git status --short") == ""

    code, data = set_up(running, shop)
    assert (code, data["changed"], data["left_out"]) == (0, True, lint)
    text = (shop / PATH).read_text()
    assert parse(text)["check"] == accepted(shop)["check"] == "make test && make test-db"
    assert "# Ours" in text
