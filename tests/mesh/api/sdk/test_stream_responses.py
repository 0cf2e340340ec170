"""`m.stream_response`, as a server of ASGI or WSGI calls it."""

import asyncio
import json
import threading
from contextlib import contextmanager
from wsgiref.util import setup_testing_defaults
from wsgiref.validate import validator

import psutil
import pytest

import mesh
from mesh.api.sdk import connection
from mesh.features.streams import output
from mesh.testing import Cluster
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration]
TEXT = "a\n\ndata: \u2028\x85é"


def events_of(body):
    """Parse *body* like the clients that split lines at more characters than a browser does."""
    blocks = [it.splitlines() for it in body.decode().split("\n\n") if it]
    return [dict(line.split(": ", 1) for line in lines) for lines in blocks]


def values_of(body):
    return [json.loads(it["data"]).get("value") for it in events_of(body) if "data" in it]


async def get(home, task, after=None, *, leaves=lambda _: False):
    """Return a status and a body. The reader disconnects once it `leaves(body)`."""
    messages = []
    has_left = asyncio.Event()

    def body():
        return b"".join(it.get("body", b"") for it in messages)

    async def receive():
        await has_left.wait()
        return {"type": "http.disconnect"}

    async def send(message):
        messages.append(message)
        if await asyncio.to_thread(leaves, body()):
            has_left.set()

    async with mesh.connect(home=home) as m:
        response = await m.stream_response(task, after=after)
        await response({"type": "http"}, receive, send)
    return messages[0]["status"], body()


@contextmanager
def chatting(m, swarm):
    """Yield a task that has emitted `TEXT`, and a function that lets it finish."""
    may_finish = threading.Event()

    def handler(task):
        task.emit(TEXT)
        may_finish.wait(60)
        task.emit("bye")

    task = m.create("Chat", under=swarm)
    options = {"under": swarm, "until_empty": True}
    worker = threading.Thread(target=m.serve, args=[handler], kwargs=options)
    worker.start()
    try:
        yield task, may_finish.set
    finally:
        may_finish.set()
        worker.join()


def test_a_reader_resumes_and_is_told_of_the_end(m, jobs, node_home):
    with chatting(m, jobs) as (task, finish):
        status, first = asyncio.run(get(node_home, task, leaves=values_of))
        finish()
        _, rest = asyncio.run(get(node_home, task, events_of(first)[-1]["id"]))

    assert (status, values_of(first), values_of(rest)) == (200, [TEXT], ["bye", None])
    end = events_of(rest)[-1]
    assert end["event"] == "end"
    assert asyncio.run(get(node_home, task, end["id"])) == (204, b"")


def test_a_refusal_has_a_status_and_names_no_item(m, jobs, node_home):
    task = m.create("Chat", under=jobs)
    other = m.create("Secret", under=jobs)
    _, body = asyncio.run(get(node_home, other, leaves=bool))
    foreign = events_of(body)[0]["id"]

    asked = [(task, foreign), (task, "x\r\ny"), ("/Jobs/Secre", None), (jobs, None)]
    answers = [asyncio.run(get(node_home, *it)) for it in asked]

    assert [status for status, _ in answers] == [400, 400, 404, 412]
    assert all(json.loads(body)["error"].keys() == {"code"} for _, body in answers)


def test_an_idle_stream_is_kept_alive_and_ends_with_a_cancellation(m, jobs, node_home, monkeypatch):
    monkeypatch.setattr(output, "KEEPALIVE_S", 0.05)
    task = m.create("Chat", under=jobs)

    def cancel_later(body):
        if body.count(b": still here") == 3 and m.show(task).stage != "cancelled":
            m.cancel(task)

    _, body = asyncio.run(get(node_home, task, leaves=cancel_later))

    assert events_of(body)[-1]["event"] == "end"


def test_a_stream_breaks_off_without_its_end_if_the_node_stays_down(monkeypatch):
    monkeypatch.setattr(connection, "RECONNECT_S_MAX", 0.2)

    async def read(cluster, task):
        async with mesh.connect(home=cluster.home("a")) as m:
            response = await m.stream_response(task)
            await asyncio.to_thread(cluster.kill, "a")
            body = b"".join([part async for part in response.body_iterator])
            return body, (await m.stream_response(task)).status_code

    with Cluster(["a"]) as cluster:
        with cluster.connect("a") as m:
            task = m.create("Chat")
        body, later_status = asyncio.run(read(cluster, task))

    assert (values_of(body), later_status) == ([], 503)


def test_a_reader_of_wsgi_that_leaves_frees_its_connection(m, jobs, monkeypatch):
    monkeypatch.setattr(output, "KEEPALIVE_S", 0.05)
    environment = {"REQUEST_METHOD": "GET", "QUERY_STRING": ""}
    setup_testing_defaults(environment)
    started = []

    def sockets():
        return len(psutil.Process().net_connections("unix"))

    with chatting(m, jobs) as (task, _):
        assert next(m.stream(task)).value == TEXT
        before = sockets()
        for _ in range(10):
            parts = validator(m.stream_response(task))(environment, lambda *it: started.append(it))
            assert values_of(next(parts) + next(parts)) == [TEXT]
            parts.close()
        wait_until(lambda: sockets() <= before + 4)

    status, headers = started[0]
    assert (status, dict(headers)["x-accel-buffering"]) == ("200 OK", "no")
