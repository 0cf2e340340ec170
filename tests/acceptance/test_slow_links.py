"""Files, large results and first joins at 100 kbit/s, directly and through a relay."""

import os
import subprocess
import sys
import time

import pytest

from mesh.replica.bootstrap.sender import BOOTSTRAP_ENTRIES_MIN
from tests.acceptance.joining import start_relay
from tests.acceptance.netns import INTERFACE, run
from tests.tiers import SUMMARY
from tests.waiting import wait_until

pytestmark = [pytest.mark.netns, pytest.mark.timeout(900)]
ROUTES = ["direct", "relay"]

#: Random text, so that compression cannot remove it.
FILL = """
import os, sys, mesh
with mesh.connect() as m:
    for number in range(int(sys.argv[1])):
        m.create(f"Item {number}", input=os.urandom(int(sys.argv[2])).hex())
"""
SERVE = """
import os, sys, mesh
def handle(task):
    print(task.id, file=open(sys.argv[1], "a"), flush=True)
    return os.urandom(task.input).hex()
with mesh.connect() as m:
    m.serve(handle, under="/", jobs=4)
"""
CALL = """
import mesh
with mesh.connect() as m:
    sizes = [200_000, *[25_000] * 12]
    tasks = [m.create("Large", input=size) for size in sizes]
    assert [len(m.result(task, timeout_s=600)) for task in tasks] == [2 * it for it in sizes]
"""


class Pair:
    """An office, and a machine in the field whose line can be slowed in both directions."""

    def __init__(self, internet, route):
        self.internet = internet
        self.office = internet.vm if route == "direct" else internet.add("desk")
        self.field = internet.add("laptop")
        self._options = () if route == "direct" else ("--relay", start_relay(internet)[1])
        self.office.mesh("init")
        self.office.up("--no-mdns")

    def slow_down(self):
        """The router drops what exceeds its queue, as a real one does."""
        router = self.internet.routers[self.field]
        shape = "root", "tbf", "rate", "100kbit", "burst", "4k", "latency", "1s"
        for device in (INTERFACE, "inside"):
            run(*router.prefix, "tc", "qdisc", "add", "dev", device, *shape)

    def join(self):
        ticket = self.office.mesh("invite", *self._options)["ticket"]
        joining = self.mesh(self.field, "join", ticket, "--no-mdns", "--timeout", 600)
        assert joining.wait() == 0

    def mesh(self, host, *words):
        return self.python(host, "-m", "cli", *words)

    def python(self, host, *words):
        return self.internet.start(host, sys.executable, *words, stdout=subprocess.DEVNULL)

    def troubles(self):
        logs = ((host.path / "node.log").read_text() for host in (self.office, self.field))
        signs = "no message for", "read nothing", "connection lost", "repair.timeout"
        return [
            line for log in logs for line in log.splitlines() if any(it in line for it in signs)
        ]


@pytest.fixture
def timed(request, record_property):
    began_s = time.monotonic()
    yield
    record_property(SUMMARY, f"{request.node.name}: {time.monotonic() - began_s:.0f} s")


@pytest.mark.parametrize(
    ("route", "directions"),
    [
        ("relay", "up"),
        pytest.param("direct", "up", marks=pytest.mark.slow),
        *(pytest.param(route, "up down", marks=pytest.mark.slow) for route in ROUTES),
    ],
)
def test_a_file_arrives(internet, tmp_path, route, directions, timed):
    pair, content = Pair(internet, route), {}
    pair.office.mesh("create", "Survey")
    pair.join()
    pair.slow_down()
    ends = {"up": (pair.field, pair.office), "down": (pair.office, pair.field)}
    for name in directions.split():
        content[name] = os.urandom(300_000)
        (tmp_path / name).write_bytes(content[name])
        ends[name][0].mesh("attach", "Survey", str(tmp_path / name))
    fetches = []
    for name in content:
        receiver, copy = ends[name][1], tmp_path / f"{name}.copy"

        def is_listed(receiver=receiver, name=name):
            return name in [it["name"] for it in receiver.mesh("file", "list", "Survey")]

        wait_until(is_listed, "the file is listed", within_s=120)
        fetches.append(pair.mesh(receiver, "file", "get", f"Survey/{name}", copy))
    assert [fetch.wait() for fetch in fetches] == [0] * len(content)
    assert {name: (tmp_path / f"{name}.copy").read_bytes() for name in content} == content
    assert not pair.troubles()


@pytest.mark.slow
@pytest.mark.parametrize("route", ROUTES)
def test_large_results_arrive_and_no_task_runs_twice(internet, tmp_path, route, timed):
    pair, calls = Pair(internet, route), tmp_path / "calls"
    pair.join()
    pair.slow_down()
    pair.python(pair.field, "-c", SERVE, calls)
    assert pair.python(pair.office, "-c", CALL).wait() == 0
    assert len(calls.read_text().split()) == 13
    assert not pair.troubles()


@pytest.mark.slow
@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize(
    ("items", "size"), [(24, 25_000), (BOOTSTRAP_ENTRIES_MIN, 100)], ids=["log", "state"]
)
def test_a_first_join_completes(internet, route, items, size, timed):
    pair = Pair(internet, route)
    assert pair.python(pair.office, "-c", FILL, items, size).wait() == 0
    pair.slow_down()
    pair.join()
    assert pair.field.status()["state_hash"] == pair.office.status()["state_hash"]
    assert not pair.troubles()
