"""A task's stream from a running node: `mesh logs --emitted`, and `GET /v1/stream/TASK`."""

import http.client
import json
import threading
from contextlib import closing, contextmanager, suppress

import pytest

import mesh
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.ports import free_port

pytestmark = [pytest.mark.full, pytest.mark.integration]


class Site:
    def __init__(self, machine, port):
        self.machine = machine
        self.port = port
        self.may_finish = threading.Event()

    def handle(self, task):
        def broken():
            task.emit("Never")
            raise ConnectionError

        def reply():
            task.emit("Hel")
            assert self.may_finish.wait(60)
            task.emit("lo\n\ndata: \x1b[2J\u2028")
            task.emit({"tool": "refund"})

        with suppress(ConnectionError):
            task.step("reply", broken)
        task.step("reply", reply)

    @contextmanager
    def chat(self):
        self.may_finish.clear()
        with mesh.connect(home=self.machine.home) as m:
            swarm = m.create("Chats", kind="swarm", key="chats")
            task = m.create("Chat", under=swarm)
            worker = threading.Thread(
                target=lambda: m.serve(self.handle, under="/", until_empty=True)
            )
            worker.start()
            try:
                yield task.id
            finally:
                self.may_finish.set()
                worker.join()

    def token(self, *options):
        return self.machine.ok("token", "create", *options)["token"]

    @contextmanager
    def get(self, task, token, last_id=None):
        headers = {"Authorization": f"Bearer {token}"} | (
            {"Last-Event-ID": last_id} if last_id else {}
        )
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request("GET", f"/v1/stream/{task}", headers=headers)
            with connection.getresponse() as response:
                yield response


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    machine = Machine(tmp_path_factory.mktemp("site") / "home")
    port = free_port()
    try:
        machine.ok("init")
        machine.ok("up", *LOOPBACK_ONLY, "--http", f"127.0.0.1:{port}")
        yield Site(machine, port)
    finally:
        machine.end()


def events_of(response):
    event = {}
    while line := response.readline().decode():
        if line != "\n":
            name, _, value = line[:-1].partition(": ")
            event[name] = value
        elif "data" in event:
            yield event | json.loads(event["data"])
            event = {}


def test_events_come_live_and_go_on_after_the_last_id(site):
    with site.chat() as task:
        token = site.token("--may", "read", "--under", "/Chats")
        with site.get(task, token) as response:
            assert response.headers["content-type"].startswith("text/event-stream")
            last = next(it for it in events_of(response) if it["value"] == "Hel")
        with site.get(task, token, last["id"]) as response:
            site.may_finish.set()
            *rest, end = events_of(response)

    assert [it["value"] for it in rest] == ["lo\n\ndata: \x1b[2J\u2028", {"tool": "refund"}]
    assert end["event"] == "end"
    with site.get(task, token, end["id"]) as response:
        assert response.status == 204


def test_a_refusal_has_its_status(site):
    site.machine.ok("create", "Elsewhere", "--kind", "swarm")
    with site.chat() as task:
        token = site.token("--may", "read")
        cases = {
            (task, "wrong"): {401},
            (task, site.token("--may", "read", "--under", "/Elsewhere")): {403, 404},
            (task, site.token("--may", "send")): {403},
            (task, token, "no cursor"): {400},
            ("/Chats/Nothing", token): {404},
            ("/Chats", token): {412},
        }
        for request, statuses in cases.items():
            with site.get(*request) as response:
                assert response.status in statuses, request


@pytest.mark.slow
def test_a_revoked_token_ends_its_stream(site):
    with site.chat() as task:
        created = site.machine.ok("token", "create", "--may", "read")
        with site.get(task, created["token"]) as response:
            site.machine.ok("token", "revoke", created["name"])
            *_, last = events_of(response)

    assert last["event"] == "error"


def test_the_command_prints_what_stands_and_follows_all(site):
    with site.chat() as task:
        pass

    shown = site.machine.run("logs", task, "--emitted").stdout
    followed = site.machine.run("logs", task, "--emitted", "--follow").stdout

    assert shown.startswith("[reply (2)]\nHello\n") and shown.endswith('\n{"tool": "refund"}\n')
    assert "\x1b" not in shown
    assert followed == f"[reply]\nNever\n[reply, withdrawn]\n{shown}"
    assert len(site.machine.ok("logs", task, "--emitted")["items"]) == 3
    site.machine.fails(2, "logs", task, "--emitted", "--attempt", "1")


@pytest.mark.slow
def test_a_frozen_client_holds_up_neither_other_readers_nor_a_shutdown(site):
    def flood(task):
        for _ in range(100):
            task.emit("x" * 60_000)

    with mesh.connect(home=site.machine.home) as m:
        task = m.create("Flood").id
        with site.get(task, site.token("--may", "read")):
            m.serve(flood, under="/", until_empty=True)
            assert len(list(m.stream(task))) == 100
            site.machine.ok("down")
    site.machine.ok("up")
