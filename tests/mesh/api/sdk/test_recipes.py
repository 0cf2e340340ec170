"""The coordinator, the notebook and the web server of the guides, in the programs that run them."""

import re
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import httpx
import pytest

import mesh
from mesh.testing import Cluster
from tests.bench.capacity.nodes import wait_until
from tests.cli.machine import ROOT

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(300)]
ON_LOOPBACK = """
import functools, mesh
mesh.init = functools.partial(mesh.init, listen=[("127.0.0.1", 0)], mdns=False)
"""
#: Like a real model, it words each reply anew. One question hangs until the file `go` exists.
WITH_MOCK_MODEL = """
import asyncio, os, coordinator
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel

async def reply(messages, info):
    prompt = messages[-1].parts[-1].content
    with open("calls", "a") as log:
        print(prompt.split()[-1], file=log)
    if info.output_tools:
        questions = [f"{os.getpid()} {word}" for word in ("why", "when", "where")]
        return ModelResponse([ToolCallPart(info.output_tools[0].name, {"response": questions})])
    while prompt.endswith("why") and not os.path.exists("go"):
        await asyncio.sleep(0.1)
    return ModelResponse([TextPart(f"{os.getpid()} {prompt}")])

for agent in coordinator.AGENTS.values():
    agent.model = FunctionModel(reply)
asyncio.run(coordinator.main("Tides"))
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("MODEL", raising=False)


def block(page, name):
    text = (ROOT / "docs/guides" / page).read_text()
    [code] = re.findall(rf"```python\n(# {name}\n.*?)```", text, re.DOTALL)
    return code


@contextmanager
def python(*arguments, **options):
    with subprocess.Popen([sys.executable, *arguments], text=True, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


def test_the_coordinator_goes_on_after_kills_and_repeats_no_finished_call(tmp_path):
    (tmp_path / "coordinator.py").write_text(block("swarm.md", "coordinator.py"))

    @contextmanager
    def started():
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with python("-c", ON_LOOPBACK + WITH_MOCK_MODEL, **pipes) as process:
            assert any("questions" in line for line in process.stderr)
            with mesh.connect(home="desk") as m:
                yield process, m
            process.kill()

    def calls():
        return sorted((tmp_path / "calls").read_text().split())

    with started() as (_, m):
        wait_until(lambda: len(m.list(kind="task", status="completed")) == 3, "three results")
        wait_until(lambda: "why" in calls(), "the call that hangs")
    (tmp_path / "go").touch()
    with started() as (_, m):
        wait_until(lambda: m.ask("questions"), "the question")
    with started() as (process, m):
        assert m.show("/Calls")["usage"]["tokens"] > 0
        m.answer("/Reports/Tides", "moon")
        report, _ = process.communicate(timeout=120)
    assert process.returncode == 0
    assert [line.split()[-1] for line in report.splitlines()] == ["why", "when", "where", "moon"]
    assert calls() == ["Tides", "moon", "when", "where", "why", "why"]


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
    first, second = (block("notebooks-and-servers.md", f"Cell {n}") for n in (1, 2))
    check = "assert counts == {'Fast delivery': 2, 'It broke in a day': 5}"

    def run(*cells):
        for cell in cells:
            output = []
            reply = client.execute_interactive(cell, timeout=120, output_hook=output.append)
            assert reply["content"]["status"] == "ok", reply["content"]
            assert [it["content"] for it in output if it["msg_type"] == "stream"] == []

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


def test_the_processes_of_a_web_server_share_their_tasks(tmp_path, monkeypatch):
    (tmp_path / "server.py").write_text(block("notebooks-and-servers.md", "server.py"))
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
