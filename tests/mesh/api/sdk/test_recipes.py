"""The agent, the notebook and the web server of the guides, in the programs that run them."""

import json
import os
import re
import socket
import subprocess
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import httpx
import pytest

import mesh
from mesh.testing import Cluster
from tests.cli.machine import ROOT
from tests.mesh.api.sdk.pages import block, python
from tests.mesh.api.sdk.provider import provider
from tests.tiers import tiered
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(300)]
ON_LOOPBACK = """
import functools, mesh
mesh.init = functools.partial(mesh.init, listen=[("127.0.0.1", 0)], mdns=False)
mesh.join = functools.partial(mesh.join, listen=[("127.0.0.1", 0)], mdns=False)
"""
#: The tools of the guide's agent. They ask the mock, so that all calls are in one ledger.
SHOP = """
from openai import OpenAI
TOOLS = []
def _call(*words):
    said = [{"role": "system", "content": " ".join(map(str, words))}]
    return OpenAI().chat.completions.create(model="shop", messages=said).choices[0].message.content
def look_up(order):
    return _call("look up", order)
def refund(order, amount, key):
    return _call("refund", order, amount, key)
"""
CALLS = ["think 1", "look up", "think 2", "refund", "think 3"]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def call_of(request):
    messages = request["messages"]
    if request["model"] == "shop":
        return next(name for name in CALLS if messages[0]["content"].startswith(name))
    return f"think {len(messages) // 2 + 1}"


def scripted(request):
    """Like a real model, it gives each tool call a new id."""
    tools = {
        "think 1": ("look_up", {"order": 17}),
        "think 2": ("refund", {"order": 17, "amount": 30}),
    }
    if (tool := tools.get(call_of(request))) is None:
        return {"content": f"Done: {call_of(request)}"}
    function = {"name": tool[0], "arguments": json.dumps(tool[1])}
    return {
        "tool_calls": [{"id": f"call_{uuid.uuid4()}", "type": "function", "function": function}]
    }


@pytest.mark.parametrize("fatal", tiered(CALLS, quick=0, full=2))
def test_another_machine_finishes_the_agent_after_a_death_at_each_step(
    tmp_path, monkeypatch, fatal
):
    def reply(request):
        """The call has been paid for, and its answer never arrives."""
        if call_of(request) == fatal and doomed.poll() is None:
            cluster.converge()
            doomed.kill()
            doomed.wait()
            cluster.kill("doomed")
        return scripted(request)

    def approve_until(is_over):
        def step():
            for question in ana.questions():
                approved.append(question["text"])
                ana.answer(question["task"], "yes")
            return is_over()

        wait_until(step, "the agent")

    def agent_on(name):
        program = (
            "import mesh, support; mesh.connect().__enter__().serve(support.support, under='/')"
        )
        return python("-c", program, env={**os.environ, "MESH_HOME": str(cluster.home(name))})

    (tmp_path / "support.py").write_text(block("guides/resume-and-approve.md", "support.py"))
    (tmp_path / "shop.py").write_text(SHOP)
    approved = []
    with (
        provider(reply) as mock,
        Cluster(["heir", "doomed"], beat_s=0.5) as cluster,
        cluster.connect("heir", session="ana") as ana,
    ):
        monkeypatch.setenv("OPENAI_BASE_URL", f"{mock.url}/v1")
        monkeypatch.setenv("OPENAI_API_KEY", "dummy")
        task = ana.create("A complaint", input="Order 17 has arrived broken")
        with agent_on("doomed") as doomed:
            approve_until(lambda: doomed.poll() is not None)
        with agent_on("heir"):
            approve_until(lambda: ana.show(task).stage == "done")
        assert ana.result(task) == "Done: think 3"
    assert sorted(map(call_of, mock.requests)) == sorted([*CALLS, fatal])
    assert approved == ["Refund $30 for order 17?"]
    refunds = {it["messages"][0]["content"] for it in mock.requests if call_of(it) == "refund"}
    assert len(refunds) == 1, "a repeated refund has the same idempotency key"


def readme_program(name, *replacements):
    [code] = re.findall(rf"(?s)```python\n(# {name}\n.*?)```", (ROOT / "README.md").read_text())
    for old, new in replacements:
        assert old in code
        code = code.replace(old, new)
    return ON_LOOPBACK + code


@pytest.mark.parametrize("killed", ["hub", pytest.param("agent", marks=pytest.mark.slow)])
def test_the_readmes_swarm_survives_a_killed_machine(tmp_path, killed):
    def calls(name):
        return (tmp_path / f"{name}.calls").read_text().split()

    def start(name, **variables):
        (tmp_path / f"{name}.calls").touch()
        environment = {**os.environ, "CALLS": f"{name}.calls", **variables}
        return python("-c", program, env=environment, stdout=subprocess.PIPE)

    # Each call is noted, and none ends until both machines are at work.
    call = """print(task.id, file=open(os.environ["CALLS"], "a"), flush=True)
    while not os.path.exists("go"):
        await asyncio.sleep(0.05)"""
    program = readme_program(
        "swarm.py",
        ("* 300", "* 20"),
        ("await asyncio.sleep(1)", call),
        ('home="', 'beat_s=0.5, home="'),
    )
    with start("hub") as hub:
        wait_until(lambda: len(calls("hub")) == 4, "the hub's calls")
        with mesh.connect(home=tmp_path / "hub") as m:
            ticket = m.invite()
        with start("agent", MESH_TICKET=ticket) as agent:
            wait_until(lambda: len(calls("agent")) == 4, "the agent's calls")
            dead, survivor = (hub, agent) if killed == "hub" else (agent, hub)
            dead.kill()
            (tmp_path / "go").touch()
            printed, _ = survivor.communicate(timeout=120)
    assert survivor.returncode == 0
    assert len(printed.splitlines()) == 40
    made = calls("hub") + calls("agent")
    assert (len(made), len(set(made))) == (44, 40)


def test_the_agents_program_runs_as_the_guide_says(tmp_path, monkeypatch):
    for name in ("support.py", "shop.py"):
        (tmp_path / name).write_text(block("guides/resume-and-approve.md", name))
    program = ON_LOOPBACK + "import runpy; runpy.run_path('support.py', run_name='__main__')"
    with provider(scripted) as mock:
        monkeypatch.setenv("OPENAI_BASE_URL", f"{mock.url}/v1")
        monkeypatch.setenv("OPENAI_API_KEY", "dummy")
        with python("-c", program):
            wait_until(lambda: is_listening_at("desk"), "the node")
            with mesh.connect(home="desk", session="ana") as ana:
                swarm = ana.create("Support", kind="swarm", key="support")
                task = ana.create("Complaint", under=swarm, input="Order 17 has arrived broken")
                wait_until(ana.questions, "the question")
                ana.answer(task, "no")
                assert ana.result(task, timeout_s=120) == "Done: think 3"
    assert "declined" in mock.requests[-1]["messages"][-1]["content"]


def is_listening_at(home):
    with suppress(mesh.MeshError), mesh.connect(home=home):
        return True
    return False


@pytest.fixture
def kernel(tmp_path, monkeypatch):
    monkeypatch.setenv("JUPYTER_PLATFORM_DIRS", "1")
    monkeypatch.setenv("IPYTHONDIR", str(tmp_path / "ipython"))
    from jupyter_client import KernelManager

    manager = KernelManager(transport="ipc", ip="kernel", connection_file="kernel.json")
    manager.start_kernel()
    client = manager.client()
    client.start_channels()
    yield manager, client
    client.stop_channels()
    manager.shutdown_kernel(now=True)


def test_the_notebook_survives_a_rerun_an_interrupt_and_a_restart(kernel, tmp_path):
    manager, client = kernel
    first, second = (block("guides/notebooks-and-servers.md", f"Cell {n}") for n in (1, 2))
    check = "assert counts == {'Fast delivery': 2, 'It broke in a day': 5}"

    def run(*cells):
        for cell in cells:
            output = []
            reply = client.execute_interactive(cell, timeout=120, output_hook=output.append)
            assert reply["content"]["status"] == "ok", reply["content"]
            printed.extend(it["content"]["text"] for it in output if it["msg_type"] == "stream")

    printed = []
    client.wait_for_ready(120)
    run(ON_LOOPBACK, first, first)
    client.execute("list(m.map(['unserved']))", stop_on_error=False)
    with mesh.connect(home=tmp_path / "notebook") as m:
        wait_until(m.ready, "the task")
    manager.interrupt_kernel()
    assert client.get_shell_msg(timeout=120)["content"]["ename"] == "KeyboardInterrupt"
    run(second, check)
    manager.restart_kernel(now=True)
    client.wait_for_ready(120)
    run(ON_LOOPBACK, first.replace("len(", "-len("), second, check, "stack.close()")
    [notice] = printed
    assert "recovery code" in notice


def test_the_processes_of_a_web_server_share_their_tasks(tmp_path, monkeypatch):
    (tmp_path / "server.py").write_text(block("guides/notebooks-and-servers.md", "server.py"))
    command, texts = ("-m", "uvicorn", "server:app", "--workers", "2", "--uds", "web"), []

    def put(name):
        with httpx.Client(transport=httpx.HTTPTransport(uds="web"), timeout=120) as client:
            response = client.put(f"http://localhost/reviews/{name}", json={"text": name})
        return response.status_code, response.json()

    def label(task):
        texts.append(task.input["text"])
        if task.input["text"] == "bad":
            raise mesh.Fail("unreadable")
        return {"score": 0.5}

    with Cluster(["web"]) as cluster, cluster.connect("web") as m, ThreadPoolExecutor(8) as pool:
        monkeypatch.setenv("MESH_HOME", str(cluster.home("web")))
        with python(*command, stderr=subprocess.PIPE) as server:
            for _ in range(2):
                assert any("startup complete" in line for line in server.stderr)
            wait_until(lambda: is_listening("web"), "the server")
            names = ["good", "bad"] * 4
            assert [*pool.map(put, names)] == [(202, {"stage": "waiting"})] * 8
            m.serve(label, under="/Reviews", until_empty=True)
            answers = [(200, {"score": 0.5}), (500, {"stage": "failed"})]
            assert [*pool.map(put, names)] == answers * 4
    assert sorted(texts) == ["bad", "good"]


def is_listening(path):
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(path) == 0
