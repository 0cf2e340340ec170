"""A kill in virtual time takes from a program what the system would take from its process."""

import asyncio
import gc
import socket
import sqlite3
import subprocess
import sys
import threading
import time
from contextlib import closing

import psutil
import pytest

from mesh.testing import Cluster
from mesh.testing.virtual.patches import virtual_time
from mesh.testing.virtual.turns import Group
from tests.mesh.testing.starting import started

SLEEPER = [sys.executable, "-c", "import time; time.sleep(600)"]


def kill(turns, group):
    turns.kill(group)
    turns.free(group)


def real_s_of_an_hour(turns):
    before_s = sum(turns.real_s.values())
    time.sleep(3_600)
    return sum(turns.real_s.values()) - before_s


def run_with_pipes():
    subprocess.run(SLEEPER, capture_output=True, check=False)


def run_blocking():
    subprocess.run(SLEEPER, check=False)


def run_with_asyncio():
    async def main():
        child = await asyncio.create_subprocess_exec(*SLEEPER)
        try:
            await child.wait()
        finally:
            await child.wait()

    asyncio.run(main())


@pytest.mark.full
@pytest.mark.parametrize("program", [run_with_pipes, run_blocking, run_with_asyncio])
def test_a_killed_programs_subprocess_ends_and_the_clock_jumps_again(program):
    group = Group()
    older = set(psutil.Process().children())
    with virtual_time(1) as turns:
        started(program, group=group)
        while not (children := set(psutil.Process().children()) - older):
            time.sleep(0.01)
        kill(turns, group)
        assert real_s_of_an_hour(turns) == 0
    assert not any(it.is_running() for it in children)


@pytest.mark.full
def test_a_subprocess_that_nobody_waits_for_holds_the_clock_only_until_it_ends():
    with virtual_time(1) as turns, subprocess.Popen([sys.executable, "-c", ""]):
        time.sleep(3_600)
        assert real_s_of_an_hour(turns) == 0


def test_the_clock_does_not_wait_for_the_answer_to_a_killed_program():
    def ask():
        with socket.create_connection(silent.getsockname()) as connection:
            asked.set()
            connection.recv(1)

    group = Group()
    with socket.create_server(("127.0.0.1", 0)) as silent, virtual_time(1) as turns:
        asked = threading.Event()
        started(ask, group=group)
        asked.wait()
        kill(turns, group)
        assert real_s_of_an_hour(turns) == 0


def listen(ports):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        ports.append(listener.getsockname()[1])
        with listener.accept()[0]:
            time.sleep(600)


def listen_with_asyncio(ports):
    async def main():
        writers = []
        server = await asyncio.start_server(lambda _, it: writers.append(it), "127.0.0.1", 0)
        ports.append(server.sockets[0].getsockname()[1])
        try:
            await asyncio.sleep(600)
        finally:
            for it in (*writers, server):
                it.close()

    asyncio.run(main())


@pytest.mark.parametrize("program", [listen, listen_with_asyncio])
def test_a_killed_programs_port_is_free_and_its_clients_see_it_hang_up(program):
    group = Group()
    ports = []
    with virtual_time(1) as turns:
        thread = started(program, ports, group=group)
        time.sleep(1)
        address = ("127.0.0.1", ports[0])
        with socket.create_connection(address, timeout=60) as client:
            time.sleep(1)
            kill(turns, group)
            assert client.recv(1) == b""
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)
        socket.create_server(address).close()
    thread.join(60)
    assert not thread.is_alive()


@pytest.fixture
def shop(tmp_path):
    with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
        database.executescript("create table orders(name); insert into orders values (1), (2), (3)")
    return tmp_path / "shop.db"


def add_order(path):
    """Add an order without waiting for a lock, and return the number of orders."""
    with closing(sqlite3.connect(path, timeout=0)) as database, database:
        database.execute("insert into orders values ('new')")
        return database.execute("select count(*) from orders").fetchone()[0]


@pytest.mark.parametrize(
    "statements",
    [
        ["insert into orders values ('lost')"],
        ["pragma journal_mode = wal", "insert into orders values ('lost')"],
        ["pragma locking_mode = exclusive", "begin exclusive", "commit"],
        ["select * from orders"],
    ],
    ids=["writing", "wal", "exclusive", "reading"],
)
def test_a_killed_programs_transaction_is_undone_and_its_file_is_unlocked(shop, statements):
    def program():
        with closing(sqlite3.connect(shop)) as database:
            cursor = database.cursor()
            for statement in statements:
                cursor.execute(statement)
            time.sleep(600)

    group = Group()
    with virtual_time(1) as turns:
        started(program, group=group)
        time.sleep(1)
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            add_order(shop)
        kill(turns, group)
        assert add_order(shop) == 4


def test_a_kill_spares_another_programs_transaction_on_a_connection_from_their_pool(shop):
    pool = []

    def open_connection():
        pool.append(sqlite3.connect(shop, check_same_thread=False))
        time.sleep(600)

    def write():
        with closing(pool[0]) as database, database:
            database.execute("insert into orders values ('kept')")
            time.sleep(10)

    group = Group()
    with virtual_time(1) as turns:
        started(open_connection, group=group)
        time.sleep(1)
        writer = started(write, group=Group())
        time.sleep(1)
        kill(turns, group)
        writer.join()
        assert add_order(shop) == 5


def kill_during_an_order(connect):
    """Kill and restart a node while its handler is in a transaction; return the verdict."""

    def store(task):
        with connect() as database:
            database.execute("insert into orders values (?)", [task.title])
            time.sleep(10)

    with Cluster(["a"], virtual=True) as cluster:
        with cluster.connect("a") as m:
            m.create("Order", retries=1)
        cluster.start("a", lambda m: m.serve(store, under="/"))
        cluster.sleep(5)
        cluster.kill("a")
        cluster.restart("a")
        cluster.sleep(30)
        return cluster.verdict()


@pytest.mark.full
@pytest.mark.filterwarnings("ignore:unclosed database")
def test_a_handler_that_was_killed_in_a_transaction_can_write_after_a_restart(shop):
    verdict = kill_during_an_order(lambda: sqlite3.connect(shop, timeout=0))
    assert (verdict.unfinished, verdict.left_held) == ({}, [])
    assert add_order(shop) == 5
    # The handler closes no connection, and the warning about that must not reach a later test.
    gc.collect()


@pytest.mark.full
def test_the_verdict_blames_a_killed_program_for_a_lock_that_it_could_not_free(shop):
    with (
        closing(sqlite3.connect(shop, timeout=0, check_same_thread=False)) as first,
        closing(sqlite3.connect(shop, timeout=0, check_same_thread=False)) as later,
    ):
        connections = iter([first])
        verdict = kill_during_an_order(lambda: next(connections, later))
    (blame,) = verdict.left_held
    assert blame.startswith("the killed program on a may still hold a lock on a SQLite file")
    assert blame in str(verdict)
