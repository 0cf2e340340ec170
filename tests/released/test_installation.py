"""An installation that a release set up keeps running after the package is upgraded."""

import contextlib
import http.client
import json
import os
import plistlib
import re
import shlex
import socket
import subprocess
import tempfile
import time

import pytest

from mesh.node.clock import OFFSET_VARIABLE
from tests.cli.machine import LOOPBACK_ONLY, ROOT, RUN_S_MAX, Machine
from tests.released.release import COMMITS, SINCE_0_2, SINCE_0_3
from tests.released.sample import AGENTS, unpack
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration]


class Installation(Machine):
    """The unpacked sample. Its clock resumes at the recording time, so nothing has expired."""

    def __init__(self, folder, release):
        super().__init__(folder / "home")
        self.project = folder / "project"
        self.facts = unpack(folder, release)
        self.ids = self.facts["ids"]
        self.environment = {
            OFFSET_VARIABLE: str(self.facts["now_ms"] - time.time_ns() // 1_000_000),
            "PATH": f"{folder / 'bin'}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT),
            "HOME": str(folder),
        }

    def run(self, *arguments, **options):
        return super().run(*arguments, **self.environment | options | {"cwd": self.project})

    def shell(self, command, stdin=""):
        """Run *command* in the project, as the agent that holds the task "Build"."""
        return subprocess.run(
            ["sh", "-c", command],
            input=stdin,
            cwd=self.project,
            env=self.environment | {"MESH_SESSION": "builder"},
            capture_output=True,
            text=True,
            timeout=RUN_S_MAX,
            check=False,
        )


@pytest.fixture(params=COMMITS)
def laptop(request, tmp_path):
    installation = Installation(tmp_path, request.param)
    yield installation
    installation.end()


def service_command(path):
    if path.suffix == ".plist":
        return plistlib.loads(path.read_bytes())["ProgramArguments"]
    return shlex.split(re.search(r"ExecStart=(.*)", path.read_text())[1])


@pytest.mark.parametrize("name", ["mesh.service", "mesh.plist"])
def test_service_file_starts_the_node_and_its_processes(laptop, tmp_path, name):
    # `tmp_path` can be too long for a socket address.
    with (
        tempfile.TemporaryDirectory() as folder,
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager,
    ):
        manager.bind(f"{folder}/notify")
        manager.settimeout(RUN_S_MAX)
        environment = laptop.environment | {"NOTIFY_SOCKET": manager.getsockname()}
        with subprocess.Popen(service_command(tmp_path / name), env=environment) as service:
            try:
                wait_until(lambda: b"READY=1" in manager.recv(4096))
                assert laptop.ok("status")["region"] == "eu"
                wait_until(lambda: [row["status"] for row in laptop.ok("ps")] == ["running"])
            finally:
                service.terminate()
        assert service.returncode == 0


def test_triggers_voters_and_gates_resume(laptop):
    laptop.ok("up")
    laptop.ok("create", "Checkout", "--set", "labels=broken")
    wait_until(lambda: "Fix Checkout" in [task["title"] for task in laptop.ok("list")])

    laptop.fails(4, "claim", laptop.ids["deploy"], "--session", "other")
    laptop.ok("done", laptop.ids["deploy"], "--session", "deployer")
    laptop.ok("update", laptop.ids["shop"], "--if", "live=1.0", "--set", "live=2.0")

    [check] = laptop.ok("list", "--under", laptop.ids["delivered"])
    laptop.ok("claim", check["id"], "--session", "checker")
    laptop.ok("gate", "check", check["id"], "--session", "checker")
    assert laptop.ok("show", laptop.ids["delivered"])["status"] == "completed"


@pytest.mark.parametrize("laptop", SINCE_0_2, indirect=True)
def test_landing_through_the_mesh_continues(laptop, tmp_path):
    laptop.project = tmp_path / "tool"
    laptop.ok("up")
    task = laptop.ok("create", "Second")["id"]
    # The plan of the sample allows only this folder.
    agent = ("sh", "-c", "mkdir src; touch src/a; git add .; git commit -qm Second")
    laptop.run("work", "--until-empty", "--land", "main", "--via", "mesh", "--", *agent)
    run = laptop.run("land", "main", "--via", "mesh", "--until-empty")
    assert laptop.ok("show", task)["status"] == "completed", run
    assert laptop.shell("git ls-tree --name-only main").stdout.split() == ["bundled", "src"]


@pytest.mark.parametrize("laptop", SINCE_0_3, indirect=True)
def test_queue_lands_the_waiting_deliveries_once_the_target_passes(laptop, tmp_path):
    laptop.project = tmp_path / "app"
    laptop.ok("up")
    # The plan of the sample would return these deliveries.
    laptop.ok("plan", "add", "Open", "--phase", "all: **")
    names = ("protected", "blocked", "stacked")
    for name in ("protected", "stacked"):
        laptop.ok("review", laptop.ids[name], "--approve")
    assert laptop.ok("land", "main", "--check", "true")["landed"] == len(names)
    files = laptop.shell("git -C ../app.git ls-tree --name-only main").stdout.split()
    assert set(files) == {"conflicted", *names}


@pytest.mark.parametrize("laptop", SINCE_0_3, indirect=True)
def test_proposed_breakdown_is_approved_and_completes_its_goal(laptop):
    laptop.ok("up")
    goal = laptop.ids["proposed"]
    laptop.ok("review", goal, "--approve")
    for title in ("Read", "Print"):
        [task] = laptop.ok("ready", "--under", goal)
        assert task["title"] == title
        laptop.ok("done", task["id"])
    wait_until(lambda: laptop.ok("show", goal)["stage"] == "done")


@pytest.mark.parametrize("laptop", SINCE_0_3, indirect=True)
def test_service_file_starts_the_saved_worker(laptop, tmp_path):
    laptop.ok("up")
    command, task = service_command(tmp_path / "worker.service"), laptop.ids["stalled"]
    with subprocess.Popen(command, env=laptop.environment) as service:
        try:
            wait_until(lambda: laptop.ok("show", task)["stage"] == "done")
        finally:
            service.terminate()
    assert laptop.ok("show", task)["result"]["text"] == "Hello"


def test_ticket_and_recovery_code_are_accepted(laptop, tmp_path):
    [address] = laptop.ok("up")["listen"]
    member, environment = Machine(tmp_path / "member"), laptop.environment
    try:
        member.ok("join", laptop.facts["ticket"], "--peer", address, *LOOPBACK_ONLY, **environment)
        wait_until(lambda: member.ok("status")["state_hash"] == laptop.ok("status")["state_hash"])
        wait_until(lambda: not member.ok("status")["lent"])
        member.ok("recover", laptop.facts["recovery_code"], "--alone", "--yes", **environment)
        assert any(row["was_founder"] for row in member.ok("status")["revocations"])
    finally:
        member.end()


def test_token_opens_the_routes_that_openapi_does_not_list(laptop):
    [address] = laptop.ok("up")["http"]
    task = f"/api/tasks/{laptop.ids['server']}"
    token = laptop.facts["token"]
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    for method, path, body, status in (
        ("GET", "/", None, 200),
        ("GET", "/v1/openapi.json", None, 200),
        ("POST", "/mcp", {"jsonrpc": "2.0", "id": 1, "method": "tools/list"}, 200),
        ("GET", "/api/tasks", None, 200),
        ("POST", "/api/tasks", {"name": "New"}, 201),
        ("GET", task, None, 200),
        ("PUT", task, {"name": "Replaced"}, 200),
        ("PATCH", task, {"name": "Patched"}, 200),
        ("POST", f"{task}/complete", {}, 200),
        ("DELETE", task, None, 200),
        ("GET", "/api/agents/builder/tasks", None, 200),
        ("POST", "/api/agents/builder/query", {}, 200),
        ("GET", "/api/events", None, 200),
        ("POST", "/api/events", {"type": "build.done"}, 201),
        ("GET", "/api/analytics/progress", None, 200),
        ("GET", "/api/analytics/pipeline", None, 200),
    ):
        with contextlib.closing(http.client.HTTPConnection(address, timeout=RUN_S_MAX)) as client:
            client.request(method, path, None if body is None else json.dumps(body), headers)
            response = client.getresponse()
            content = response.read()
            assert response.status == status, (method, path, content)


def test_task_file_migrates_into_the_home(laptop, tmp_path):
    laptop.ok("migrate", str(tmp_path / "tasks.db"), "--force")
    statuses = {task["title"]: task["status"] for task in laptop.ok("list")}
    assert (statuses["Outline"], statuses["Print"]) == ("completed", "pending")


def hook_commands(project, agent):
    """The commands that *agent* runs, beginning with the one for the start of a session."""
    if agent == "opencode":
        plugin = (project / ".opencode/plugins/mesh.js").read_text()
        program, rest = re.search(r'const call = `\$\{"(.*?)"\}(.*)`', plugin).groups()
        return [program + rest.replace("${moment}", moment) for moment in ("start", "use", "stop")]
    name = "settings.json" if agent in {"claude", "gemini"} else "hooks.json"
    events = json.loads((project / f".{agent}" / name).read_text())["hooks"]
    return [hook["command"] for [entry] in events.values() for hook in entry.get("hooks", [entry])]


@pytest.mark.parametrize("agent", AGENTS)
def test_agent_hooks_run(laptop, agent):
    laptop.ok("up")
    # The first briefing rebuilds the release's index, and a hook waits only a few seconds.
    laptop.ok("prime")
    # The fallback after `||` would hide a failure.
    commands = [command.partition(" || ")[0] for command in hook_commands(laptop.project, agent)]
    runs = [laptop.shell(command, stdin='{"session_id": "1"}') for command in commands]
    assert {(run.returncode, run.stderr) for run in runs} == {(0, "")}
    assert "Staging is off at night" in runs[0].stdout


def test_mcp_entry_starts_the_server(laptop):
    laptop.ok("up")
    server = json.loads((laptop.project / ".mcp.json").read_text())["mcpServers"]["mesh"]
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "prime"}}
    run = laptop.shell(shlex.join([server["command"], *server["args"]]), json.dumps(call) + "\n")
    assert "Staging is off at night" in json.loads(run.stdout)["result"]["content"][0]["text"]


def test_git_hooks_enforce_the_plan_and_report_checks_and_commits(laptop):
    laptop.ok("up")
    task = laptop.ids["build"]
    commit = f"git -c user.name=test -c user.email=test@example.com commit -m 'mesh: {task}'"
    outside = laptop.shell(f"touch unplanned && git add unplanned && {commit}")
    assert outside.returncode == 1 and "unplanned" in outside.stderr
    assert laptop.shell("git rm -f unplanned; mkdir src; touch src/a; git add src").returncode == 0

    before = {row["id"] for row in laptop.ok("list", "--kind", "task")}
    assert laptop.shell(f"touch broken && {commit}").returncode == 1
    [failure] = {row["id"] for row in laptop.ok("list", "--kind", "task")} - before

    assert laptop.shell(f"rm broken && {commit}").returncode == 0
    assert laptop.ok("show", failure)["status"] == "completed"
    assert laptop.shell("git rev-parse HEAD").stdout[:7] in json.dumps(laptop.ok("show", task))


def test_released_hooks_are_recognized_and_removed(laptop):
    for agent in AGENTS:
        laptop.ok("setup", agent, "--remove")
    laptop.ok("install-hooks", "--remove")
    files = [path for path in laptop.project.rglob("*") if path.is_file()]
    assert [path for path in files if "mesh" in path.read_text()] == []
