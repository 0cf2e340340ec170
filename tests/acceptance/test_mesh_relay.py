"""Machines on closed networks work together through `mesh relay`, set up as its guide says."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.acceptance.internet import NAME, NGINX, TINYPROXY
from tests.acceptance.joining import found, join, start_relay
from tests.acceptance.machine import wait_equal
from tests.tiers import SUMMARY
from tests.waiting import wait_until

pytestmark = [
    pytest.mark.netns,
    pytest.mark.timeout(900),
    pytest.mark.skipif(
        not all(Path(program).exists() for program in (NGINX, TINYPROXY)),
        reason="needs nginx-light and tinyproxy-bin",
    ),
]

#: Logs each call to a file of its machine, and asks a person if the input says so.
AGENT = """
import asyncio, sys, mesh
async def handle(task):
    print(task.title, file=open(sys.argv[2], "a"), flush=True)
    if task.input == "ask":
        return await task.ask("Which colour?")
    await asyncio.sleep(float(sys.argv[3]))
    return task.input
async def main():
    async with mesh.join(sys.argv[1], mdns=False, name=sys.argv[4], timeout_s=60) as m:
        print("joined", flush=True)
        await m.serve(handle, under="/", jobs=4)
asyncio.run(main())
"""
CALLER = """
import os, mesh
with mesh.connect() as m:
    value = os.urandom(1_500_000).hex()
    assert m.result(m.create("Large", input=value), timeout_s=90) == value
    assert m.result(m.create("Ask", input="ask"), timeout_s=90) == "blue"
"""


def start_agent(internet, host, ticket, work_s=0):
    words = (sys.executable, "-c", AGENT, ticket, calls_of(host), work_s, host.name)
    agent = internet.start(host, *words, stdout=subprocess.PIPE)
    assert agent.stdout.readline() == "joined\n"
    return agent


def calls_of(host):
    return host.path.with_suffix(".calls")


def route(host, other):
    return next((it["route"] for it in host.status()["peers"] if it["name"] == other.name), None)


def arrives(first, second):
    """Return the seconds that a write takes in both directions."""
    for host in (first, second):
        host.call("create", title=f"from {host.name}")
    return wait_equal([first, second], within_s=60)


def result_of(host, task):
    wait_until(lambda: host.call("show", node=task)["stage"] == "done", "done", within_s=90)
    return json.dumps(host.call("show", node=task))


def pair(internet):
    """Return the relay's process, its URL, and two members on closed networks."""
    laptop, desk = internet.add("laptop"), internet.add("desk")
    relay, url = start_relay(internet)
    found(laptop)
    assert join(desk, laptop.mesh("invite", "--relay", url, "--role", "coordinator")["ticket"]).data
    return relay, url, laptop, desk


def network_problem(host):
    (check,) = (it for it in host.call("health") if it["check"] == "network")
    return str(check["problems"])


def test_the_relays_answer_shortens_a_takeover_and_its_own_death_does_not(internet):
    laptop, desk = internet.add("laptop"), internet.add("desk")
    relay, url = start_relay(internet)
    laptop.mesh("init")
    laptop.up("--no-mdns", "--beat", "2")
    desk.mesh("join", laptop.mesh("invite", "--relay", url)["ticket"], "--no-mdns", "--beat", "2")
    task = desk.call("create", title="Long")["id"]
    desk.mesh("claim", task, "--session", "agent")
    wait_equal([laptop, desk], within_s=60)

    def is_offered():
        return task in str(laptop.call("ready"))

    relay.kill()
    silent_s = time.monotonic() + 6 * 2
    wait_until(lambda: is_offered() or time.monotonic() > silent_s, "six heartbeats")
    assert not is_offered()
    assert "cannot use the relay" in network_problem(laptop)
    start_relay(internet)
    arrives(laptop, desk)
    desk.kill()
    # Silence would take 24 heartbeats.
    wait_until(is_offered, "the task is offered", within_s=20 * 2)


def test_two_nats_and_a_python_agent_behind_a_proxy(internet):
    _, url, laptop, desk = pair(internet)
    base, _, token = url.rpartition("/")
    assert route(desk, laptop) == route(laptop, desk) == base == f"http://{internet.vm.address}:443"
    start_agent(internet, internet.add("corp"), desk.mesh("invite")["ticket"])
    result_of(laptop, laptop.mesh("create", "Echo")["id"])
    for words in (("status",), ("doctor",), ("config", "get"), ("peers",), ("invite",)):
        assert token not in laptop.attempt(*words).out + laptop.text(*words)
    assert [path.name for path in internet.vm.path.iterdir()] == ["relay.token"]


@pytest.mark.slow
@pytest.mark.parametrize("tls", [False, True])
def test_every_network_joins_whoever_invited_and_with_the_inviter_off(internet, tls):
    trust = {"SSL_CERT_FILE": str(internet.start_nginx())} if tls else {}
    _, url = start_relay(internet, *(() if tls else ("--url", f"http://{NAME}:443")), tls=tls)

    def add(name):
        host = internet.add(name)
        host.env |= trust
        return host

    members = {"laptop": add("laptop")}
    found(members["laptop"], "--relay", url)
    inviters = {
        "desk": "laptop",
        "corp": "desk",
        "six": "laptop",
        "cloud": "corp",
        "laptop2": "six",
    }
    for name, inviter_name in inviters.items():
        inviter = members[inviter_name]
        tickets = inviter.mesh("invite", "--role", "coordinator", "--uses", "2")["tickets"]
        if is_off := len(members) > 1:
            inviter.down()
        members[name] = add(name)
        assert join(members[name], tickets[0]).data
        agent = start_agent(internet, add(f"{name}9"), tickets[1])
        agent.terminate()
        agent.wait()
        if is_off:
            inviter.up()
    wait_equal(list(members.values()), within_s=60)


@pytest.mark.slow
def test_everything_works_between_closed_networks_and_the_relay_reads_nothing(internet, tmp_path):
    capture = tmp_path / "capture"
    if not shutil.which("tcpdump"):
        pytest.skip("needs tcpdump")
    words = ("tcpdump", "-Z", "root", "-U", "-i", "e0", "-w", capture)
    tcpdump = internet.start(internet.vm, *words, stderr=subprocess.PIPE)
    assert "listening" in tcpdump.stderr.readline()
    _, _, laptop, desk = pair(internet)
    corp = internet.add("corp")

    laptop.mesh("voters", "add", "laptop", "desk")
    laptop.mesh("create", "Unmistakable title", "--exclusive")
    wait_equal([laptop, desk], within_s=30)
    desk.mesh("claim", "Unmistakable title")
    assert laptop.attempt("claim", "Unmistakable title").code == 4
    desk.mesh("done", "Unmistakable title")

    (tmp_path / "data").write_bytes(data := os.urandom(20_000_000))
    laptop.mesh("attach", "Unmistakable title", str(tmp_path / "data"))
    wait_equal([laptop, desk], within_s=30)
    desk.mesh("artifacts", "Unmistakable title", "--save", str(tmp_path / "saved"))
    assert (tmp_path / "saved" / "data").read_bytes() == data

    agent = start_agent(internet, corp, laptop.mesh("invite")["ticket"])
    caller = internet.start(laptop, sys.executable, "-c", CALLER)
    wait_until(lambda: desk.mesh("questions"), "a question", within_s=90, pause_s=0.5)
    desk.mesh("answer", "Ask", "blue")
    assert caller.wait() == 0
    agent.terminate()
    agent.wait()

    laptop.mesh("create", "Talk")
    mesh = (sys.executable, "-m", "cli")
    internet.start(desk, *mesh, "work", "--", "sh", "-c", "echo live line; sleep 600", cwd=tmp_path)
    wait_until(lambda: "live line" in laptop.attempt("logs", "Talk").out, "a live log", pause_s=1)

    corp.up("--no-mdns")
    laptop.mesh("backup", "--no-files", str(tmp_path / "backup"))
    arrives(laptop, desk)
    laptop.down()
    shutil.rmtree(laptop.path)
    laptop.mesh("restore", str(tmp_path / "backup"))
    laptop.up()
    wait_until(lambda: not laptop.status()["blocked"], "writable")
    arrives(laptop, desk)

    tcpdump.terminate()
    tcpdump.wait()
    captured = capture.read_bytes()
    # What the relay sends is not masked by WebSocket, so plain text would show.
    assert len(captured) > len(data) and b"Unmistakable" not in captured


@pytest.mark.slow
def test_write_arrives_after_a_restart_a_move_and_a_sleep(internet, record_property):
    relay, url, laptop, desk = pair(internet)

    def wait_for_the_loss(*hosts):
        wait_until(
            lambda: all(it.status()["tunnels"][0]["problem"] for it in hosts),
            "noticed",
            within_s=30,
        )

    relay.kill()
    wait_for_the_loss(laptop, desk)
    assert desk.attempt("doctor").code == 1
    assert start_relay(internet)[1] == url
    figures = {"restart": arrives(laptop, desk)}

    internet.move(laptop)
    figures["move"] = arrives(laptop, desk)

    # The machine sleeps until the relay has forgotten it, and its router has too.
    pid = laptop.process
    os.kill(pid, signal.SIGSTOP)
    internet.move(laptop)
    wait_until(
        lambda: "not connected to it" in desk.text("peers"), "absent", within_s=90, pause_s=1
    )
    os.kill(pid, signal.SIGCONT)
    figures["sleep"] = arrives(laptop, desk)
    record_property(SUMMARY, f"seconds to sync: { ({k: round(s, 1) for k, s in figures.items()}) }")
    assert route(desk, laptop).startswith("http://")


@pytest.mark.slow
@pytest.mark.parametrize("through", ["a relay", "a member"])
def test_no_task_starts_twice_at_a_distance(internet, through):
    hub = internet.add("laptop") if through == "a relay" else internet.vm
    found(hub, *(("--relay", start_relay(internet)[1]) if through == "a relay" else ()))
    agents = [internet.add("desk", round_trip_s=0.09), internet.add("laptop2", round_trip_s=0.15)]
    for host in agents:
        start_agent(internet, host, hub.mesh("invite")["ticket"], work_s=0.2)
    for number in range(300):
        result_of(hub, hub.call("create", title=f"t{number}")["id"])
    calls = [
        it
        for host in agents
        if calls_of(host).exists()
        for it in calls_of(host).read_text().split()
    ]
    assert sorted(calls) == sorted(f"t{number}" for number in range(300))


def failure(host, ticket, *options):
    error = join(host, ticket, "--timeout", "5", *options).error
    return f"{error['message']} — {error['hint']}"


@pytest.mark.slow
@pytest.mark.parametrize("kind", [(), ("--reusable",)])
def test_each_obstacle_is_named_and_its_remedy_works(internet, kind):
    certificate = str(internet.start_nginx())
    _, url = start_relay(internet, tls=True)
    laptop, desk, corp, six, cloud = map(internet.add, ("laptop", "desk", "corp", "six", "cloud"))
    for host in (laptop, corp, six, cloud):
        host.env["SSL_CERT_FILE"] = certificate
    found(laptop)

    def ticket():
        return laptop.mesh("invite", *kind)["ticket"]

    early = ticket()
    assert "mesh relay" in failure(cloud, early)
    invited = laptop.attempt("invite", "--relay", url[:-4] + "aaaa", *kind)
    assert (
        "refused the token" in invited.err and "refused the token" in laptop.attempt("doctor").out
    )
    assert "refused the token" in network_problem(laptop)
    assert "refused the token" in failure(six, invited.data["ticket"])
    assert not laptop.attempt("up", "--relay", url).err
    assert join(six, invited.data["ticket"], "--relay", url).data
    assert join(cloud, early, "--relay", url).data

    once = ticket()
    assert "SSL_CERT_FILE" in failure(desk, once)
    desk.env["SSL_CERT_FILE"] = certificate
    assert join(desk, once).data

    proxy = corp.env["HTTPS_PROXY"]
    corp.env["HTTPS_PROXY"] = re.sub("//.*@", "//", proxy)
    once = ticket()
    assert "HTTPS_PROXY=http://USER:PASSWORD@" in failure(corp, once)
    corp.env["HTTPS_PROXY"] = proxy
    assert "port 443" in failure(corp, once, "--relay", url.replace(NAME, f"{NAME}:8443"))
    for host in (laptop, desk, six, cloud):
        host.down()
    said = failure(corp, once, "--relay", url)
    assert "that member is not connected to it" in said and "mesh up" in said
    laptop.up()
    assert join(corp, once, "--relay", url).data
