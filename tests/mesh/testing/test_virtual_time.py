"""Virtual time by itself, without nodes: what ordinary Python code sees in a block, and after."""

from __future__ import annotations

import asyncio
import concurrent.futures
import http.server
import importlib.util
import multiprocessing
import os
import queue
import random
import secrets
import select
import socket
import socketserver
import subprocess
import sys
import threading
import time
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from time import monotonic, sleep

import anyio
import pytest
import trio

from mesh.core.errors import Precondition
from mesh.testing.virtual import patches
from mesh.testing.virtual.patches import virtual_time
from mesh.testing.virtual.turns import Group
from tests.mesh.testing.starting import started


@contextmanager
def web_server(delay_s):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            time.sleep(delay_s)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = started(server.serve_forever)
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
            thread.join()


def post(port, body, timeout_s):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{port}", body, timeout_s) as response:
        return response.read()


async def post_with_asyncio(port, body, timeout_s):
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(b"POST / HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        return (await asyncio.wait_for(reader.read(), timeout_s)).partition(b"\r\n\r\n")[2]
    finally:
        writer.close()


async def post_with_trio(port, body, timeout_s):
    answer = b""
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        await stream.send_all(
            b"POST / HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
        )
        with trio.move_on_after(timeout_s):
            async for part in stream:
                answer += part
            return answer.partition(b"\r\n\r\n")[2]
    raise TimeoutError


POSTS = {
    "blocking": post,
    "asyncio": lambda *arguments: asyncio.run(post_with_asyncio(*arguments)),
    "trio": lambda *arguments: trio.run(post_with_trio, *arguments),
}


def wait_for_a_queue(kind):
    with pytest.raises(queue.Empty):
        kind().get(timeout=3_600)


def wait_for_a_lock(lock):
    with lock:
        started(lambda: lock.acquire(timeout=3_600)).join()


def wait_for_a_timer():
    timer = threading.Timer(3_600, int)
    timer.start()
    timer.join()


def wait_for_a_request():
    with socketserver.TCPServer(("127.0.0.1", 0), socketserver.BaseRequestHandler) as server:
        server.timeout = 3_600
        server.handle_request()


HOURS = {
    "sleep": lambda: time.sleep(3_600),
    "imported sleep": lambda: sleep(3_600),
    "event": lambda: threading.Event().wait(3_600),
    "queue": lambda: wait_for_a_queue(queue.Queue),
    "simple queue": lambda: wait_for_a_queue(queue.SimpleQueue),
    "lock": lambda: wait_for_a_lock(threading.Lock()),
    "rlock": lambda: wait_for_a_lock(threading.RLock()),
    "timer": wait_for_a_timer,
    "future": lambda: concurrent.futures.wait([concurrent.futures.Future()], 3_600),
    "socket server": wait_for_a_request,
    "select": lambda: select.select([], [], [], 3_600),
    "asyncio": lambda: asyncio.run(asyncio.sleep(3_600)),
    "asyncio's thread": lambda: asyncio.run(asyncio.to_thread(time.sleep, 3_600)),
    "trio": lambda: trio.run(trio.sleep, 3_600),
    "trio's thread": lambda: trio.run(trio.to_thread.run_sync, time.sleep, 3_600),
}


@pytest.mark.parametrize("kind", HOURS)
def test_an_hour_of_waiting_takes_no_real_time_and_moves_every_clock(kind):
    with virtual_time(1) as turns:
        before = (time.time(), monotonic(), time.perf_counter(), datetime.now(UTC).timestamp())
        HOURS[kind]()
        after = (time.time(), monotonic(), time.perf_counter(), datetime.now(UTC).timestamp())
    assert [b - a for a, b in zip(before, after, strict=True)] == pytest.approx([3_600] * 4, abs=1)
    assert not turns.real_s


def test_the_process_is_as_before_after_a_block_that_has_failed():
    def state():
        names = (time.sleep, sleep, monotonic, os.urandom, threading.Lock, queue.SimpleQueue)
        return names, dict(vars(threading.Thread)), dict(vars(socket.socket)), random.getstate()

    before = state()
    began_s = time.time()
    with pytest.raises(KeyError), virtual_time(1):
        assert datetime.now(UTC).date().isoformat() == "2025-01-06"
        raise KeyError
    assert state() == before
    assert 0 <= time.time() - began_s < 100


def test_a_seed_decides_chance_and_the_order_of_threads():
    def run(seed):
        order = []
        with virtual_time(seed):
            for thread in [started(order.append, number) for number in range(8)]:
                thread.join()
            return order, random.random(), uuid.uuid4(), secrets.token_hex()

    assert run(1) == run(1)
    assert all(one != other for one, other in zip(run(1), run(2), strict=True))


def test_a_clock_that_was_kept_from_a_block_works_after_it_and_in_the_next():
    with virtual_time(1):

        class Timer:
            clock = time.monotonic

    assert Timer().clock() == pytest.approx(time.monotonic(), abs=60)
    with virtual_time(1):
        began_s = Timer().clock()
        time.sleep(500)
        assert Timer().clock() - began_s == pytest.approx(500)


def test_a_lazy_module_stays_unloaded(tmp_path, monkeypatch):
    (tmp_path / "lazy.py").write_text("raise RuntimeError('loaded')")
    spec = importlib.util.spec_from_file_location("lazy", tmp_path / "lazy.py")
    spec.loader = importlib.util.LazyLoader(spec.loader)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    monkeypatch.setitem(sys.modules, "lazy", module)
    with virtual_time(1):
        assert type(module).__name__ == "_LazyModule"


def test_an_older_pool_runs_in_virtual_time_and_still_works_afterwards():
    with ThreadPoolExecutor(1) as pool:
        pool.submit(int).result()
        with virtual_time(1) as turns:
            began_s = time.time()
            list(pool.map(lambda it: time.sleep(it), [600, 600]))  # noqa: PLW0108 - as in HOURS
            assert time.time() - began_s == pytest.approx(1_200)
        assert not turns.real_s
        assert pool.submit(str, 7).result(60) == "7"


def test_a_thread_that_outlives_the_block_goes_on_in_real_time():
    with virtual_time(1):
        go = threading.Event()
        thread = started(go.wait)
        time.sleep(1)
    go.set()
    thread.join(60)
    assert not thread.is_alive()


def hold_with_asyncio(lock, seen):
    async def main():
        with lock:
            await asyncio.sleep(10)
            seen.append("woke")

    asyncio.run(main())


def hold_with_trio(lock, seen):
    async def main():
        with lock:
            await trio.sleep(10)
            seen.append("woke")

    trio.run(main)


def hold_in_a_pool(lock, seen):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(hold, lock, seen)
        pool.submit(seen.append, "began")


def hold(lock, seen):
    with lock:
        time.sleep(10)
        seen.append("woke")


@pytest.mark.parametrize("holder", [hold, hold_with_asyncio, hold_with_trio, hold_in_a_pool])
def test_a_killed_thread_never_goes_on_and_frees_its_lock_at_the_end_of_the_block(holder):
    lock = threading.Lock()
    seen = []
    group = Group()
    with virtual_time(1) as turns:
        thread = started(holder, lock, seen, group=group)
        time.sleep(1)
        turns.kill(group)
        time.sleep(60)
        assert lock.locked()
    thread.join(60)
    assert (seen, lock.locked(), thread.is_alive()) == ([], False, False)


def test_no_work_goes_to_an_idle_thread_of_a_killed_program():
    def work(then_s):
        anyio.run(anyio.to_thread.run_sync, int)
        pool.submit(int).result()
        time.sleep(then_s)

    group = Group()
    with ThreadPoolExecutor(1) as pool, virtual_time(1) as turns:
        started(work, 60, group=group)
        time.sleep(1)
        turns.kill(group)
        other = started(work, 0, group=Group())
        other.join(5)
        assert not other.is_alive()


@pytest.mark.parametrize("client", POSTS)
def test_a_server_inside_the_block_answers_in_virtual_time(client):
    large = b"x" * 8_000_000
    with virtual_time(1) as turns, web_server(delay_s=300) as port:
        began_s = time.time()
        assert POSTS[client](port, large, 301) == large
        assert time.time() - began_s == pytest.approx(300, abs=0.5)
    assert not turns.real_s


@pytest.mark.full
@pytest.mark.parametrize("client", POSTS)
def test_a_server_outside_the_block_gets_real_time_and_can_still_time_out(client):
    with web_server(delay_s=0.3) as port, virtual_time(1) as turns:
        assert POSTS[client](port, b"hello", 60) == b"hello"
        with pytest.raises(TimeoutError):
            POSTS[client](port, b"", 0.05)
        real_s = sum(turns.real_s.values())
        time.sleep(3_600)
    assert 0.2 < real_s == sum(turns.real_s.values())
    assert f"an answer from 127.0.0.1:{port}" in turns.real_s


def test_a_message_to_the_outside_that_nothing_waits_for_does_not_hold_the_clock():
    with socket.create_server(("127.0.0.1", 0)) as logs, virtual_time(1) as turns:
        with socket.create_connection(logs.getsockname()) as connection:
            connection.sendall(b"a line for the log\n")
            time.sleep(3_600)
        assert not turns.real_s


@pytest.mark.full
def test_a_subprocess_does_not_time_out_falsely():
    with virtual_time(1):
        command = [sys.executable, "-c", "import time; time.sleep(0.2); print('done')"]
        assert subprocess.run(command, capture_output=True, timeout=60, check=True).stdout


@pytest.mark.full
@pytest.mark.filterwarnings("ignore:This process.*is multi-threaded")
def test_forked_processes_have_the_real_clock_and_do_not_time_out_falsely():
    context = multiprocessing.get_context("fork")
    began_s = time.time()
    with concurrent.futures.ProcessPoolExecutor(1, context) as older:
        older.submit(int).result()
        with virtual_time(1):
            assert older.submit(os.system, "sleep 0.2").result(60) == 0
            with context.Pool(1) as pool:
                assert pool.apply_async(time.time).get(60) >= began_s


def test_a_uuid_has_the_time_of_its_clock_in_a_block_and_after():
    def year():
        return datetime.fromtimestamp(uuid.uuid1().time / 1e7 - 12_219_292_800, UTC).year

    before = year()
    with virtual_time(1) as turns:
        turns.leap(50 * 366 * 86_400)
        assert year() == 2075
    assert year() - before in {0, 1}


@pytest.mark.full
def test_a_thread_that_blocks_in_c_lets_the_others_run_and_is_named():
    older = threading.Lock()
    with virtual_time(1) as turns:
        with older:
            thread = started(older.acquire)
            time.sleep(0.1)
        thread.join()
    (cause,) = turns.real_s
    assert "computed or blocked at" in cause


@pytest.mark.full
def test_a_busy_loop_sees_the_clock_move():
    with virtual_time(1) as turns:
        end_s = time.monotonic() + 0.05
        while time.monotonic() < end_s:
            pass
    assert any(__file__ in cause for cause in turns.real_s)


def test_a_second_block_is_refused_and_leaves_the_first_intact():
    with virtual_time(1) as turns:
        with pytest.raises(Precondition, match="already runs in virtual time"), virtual_time(2):
            pass
        time.sleep(3_600)
    assert not turns.real_s


def test_a_missing_private_name_is_refused_with_the_version(monkeypatch):
    monkeypatch.setitem(patches.PRIVATE_NAMES, "trio._core._run", ("_renamed",))
    with pytest.raises(Precondition, match=f"trio {trio.__version__}, which"), virtual_time(1):
        pass


def test_a_missing_extra_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "time_machine", None)
    with pytest.raises(Precondition) as caught, virtual_time(1):
        pass
    assert "pip install time-machine" in caught.value.hint
