"""A home that is put back from a copy asks before it pays, as a restored one does."""

import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

import mesh
from mesh.storage import copies
from tests.waiting import wait_until

OWN_NODE = {"mdns": False, "listen": [("127.0.0.1", 0)]}


@pytest.fixture
def home(tmp_path):
    (tmp_path / "desk").mkdir()
    copies.mark_original(tmp_path / "desk")
    if not (tmp_path / "desk" / copies.NAME).read_bytes():
        pytest.skip("this file system keeps no times of birth")
    (tmp_path / "desk" / copies.NAME).unlink()
    return tmp_path / "desk"


def serve(home, bank):
    """Run the open task until it is done or waits, and return which."""

    @mesh.step(once=True, name="pay {order}")
    def pay(order: str) -> None:
        bank.append(order)

    def outcome():
        shown = m.show(task)
        return shown["stage"] if shown["stage"] == "done" else (shown["wait"] or {}).get("code")

    with ThreadPoolExecutor() as pool, mesh.init(home=home, **OWN_NODE) as m:
        task = m.create("order 17", key="17")
        pool.submit(m.serve, lambda it: pay(it.title), under="/", until_empty=True)
        wait_until(lambda: outcome() in {"done", "tickets_lost"}, "the task's end or wait")
        return outcome()


def submit(home):
    with mesh.init(home=home, **OWN_NODE) as m:
        m.create("order 17", key="17")


@pytest.mark.full
@pytest.mark.parametrize("is_written_over", [False, True])
def test_a_copy_that_is_put_back_pays_only_once_a_person_lets_it(home, is_written_over):
    bank = []
    submit(home)
    nightly = shutil.copytree(home, home.with_name("nightly"))
    serve(home, bank)
    if not is_written_over:
        shutil.rmtree(home)
    shutil.copytree(nightly, home, dirs_exist_ok=True)
    assert (serve(home, bank), bank) == ("tickets_lost", ["order 17"])
    with mesh.init(home=home, **OWN_NODE) as m:
        m.ask("resume", node="/", once=True)
    serve(home, bank)
    assert bank == ["order 17"] * 2


@pytest.mark.full
@pytest.mark.parametrize("is_marked", [True, False])
def test_a_home_that_is_moved_or_cannot_tell_pays_at_once(home, is_marked):
    bank = []
    submit(home)
    if is_marked:
        moved = home.rename(home.with_name("moved"))
    else:
        (home / copies.NAME).unlink()
        moved = shutil.copytree(home, home.with_name("moved"))
    serve(moved, bank)
    assert bank == ["order 17"]


def test_new_permissions_and_a_torn_mark_make_no_copy(home):
    copies.mark_original(home)
    mark = home / copies.NAME
    mark.chmod(0o660)
    mark.touch()
    assert not copies.is_copy(home)
    assert copies.is_copy(shutil.copytree(home, home.with_name("copy")))
    mark.write_bytes(mark.read_bytes()[:5])
    assert not copies.is_copy(home)
