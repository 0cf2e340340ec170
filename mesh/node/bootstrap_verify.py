"""
Checking a log that was lent: whether it gives the same state, then each signature and the index.

A process of its own does it with a copy, while the node works with what it was lent. A state that
is false is folded again from the log. If the log itself is false, all that was lent is thrown away:
what this node wrote since is kept, as by a repair, and the rest comes from the members.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, TypeVar

import trio

from capability.entry import decode_entry
from capability.ids import NodeKey
from mesh.core.chunks import META_BEHIND
from mesh.core.effects import Log
from mesh.core.errors import MeshError, StorageError
from mesh.core.records import PutMeta
from mesh.node.bootstrap_checks import SIGNATURES, STATE
from mesh.node.driver import Driver
from mesh.node.setup import read_chain
from mesh.replica.repair.rebuild import Remains, rebuild
from mesh.replica.repair.recovery import WAIT_FOR_ONE
from mesh.replica.state.entry_store import META_FALSE, META_LENT
from mesh.replica.write.genesis import META_JOIN_CHAIN, META_MESH
from mesh.storage import SqliteStore
from mesh.storage.bootstrap import forget
from mesh.storage.salvage import META_KEYS, Salvage
from mesh.storage.transaction import Transaction

#: How often it looks whether the log has come. A guess.
LOOK_S: Final = 0.5
_RUN: Final = "import sys; sys.path[:0] = {}; from mesh.node.bootstrap_checks import main; main()"

E = TypeVar("E")


async def check_loan(store: SqliteStore, driver: Driver[Any], log: Callable[[Log], None]) -> None:
    """Look at what was lent, if anything is not checked yet, and do what follows."""
    lent = int.from_bytes(store.meta(META_LENT) or b"", "big")
    if not lent:
        return
    # The disk says it, whatever becomes of the engine meanwhile.
    while store.meta(META_BEHIND) is not None and store.meta(META_FALSE) is None:  # noqa: ASYNC110
        await trio.sleep(LOOK_S)
    if problem := (store.meta(META_FALSE) or b"").decode(errors="replace"):
        await _throw_away(driver, log, problem, lent)
        return
    folder = store.path.with_name("loan.check")
    try:
        copy = await trio.to_thread.run_sync(_copied, store, folder)
        found = await _checked(copy, STATE)
        if found["state"]:
            await _throw_away(driver, log, found["state"], lent)
        elif not found["log"]:
            log(Log("info", "loan.confirmed", (("entries", lent),)))
        problem = found["log"] or (await _checked(copy, SIGNATURES))["log"]
        verdict = PutMeta(META_FALSE, problem.encode()) if problem else PutMeta(META_LENT, b"")
        await trio.to_thread.run_sync(store.commit, [verdict])
    except (MeshError, OSError, ValueError) as error:
        # The next start tries again; until then each entry is looked at before it is passed on.
        log(Log("error", "loan.not_checked", (("error", str(error)),)))
        return
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    if problem:
        await _throw_away(driver, log, problem, lent)
    else:
        (await _running(driver)).replica.held.lent_n = 0
        log(Log("info", "loan.checked", (("entries", lent),)))


async def _throw_away(
    driver: Driver[Any], log: Callable[[Log], None], problem: str, lent: int
) -> None:
    log(Log("error", "loan.false", (("found", problem), ("entries", lent))))
    # One that is being built anew after a failure hears nothing, and may have loaded the same.
    distrusted = await _running(driver)
    driver.distrust(StorageError(f"what this node was lent is false: {problem}"))
    while await _running(driver) is distrusted:  # noqa: ASYNC110 - as rare as a lie
        await trio.sleep(LOOK_S)


async def _running(driver: Driver[Any]) -> Any:
    """The engine, as soon as no other is being built."""
    while driver.failure is not None:  # noqa: ASYNC110 - as rare as a failure
        await trio.sleep(LOOK_S)
    return driver.engine


async def _checked(copy: Path, what: str) -> dict[str, str]:
    program = _RUN.format(repr(sys.path))
    done = await trio.run_process(
        [sys.executable, "-P", "-c", program, str(copy), what],
        stdin=subprocess.DEVNULL,
        capture_stdout=True,
        stderr=subprocess.DEVNULL,
        check=False,
    )
    found: dict[str, str] = json.loads(done.stdout)
    return found


def _copied(store: SqliteStore, folder: Path) -> Path:
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(mode=0o700)
    store.backup_to(copy := folder / "mesh.db")
    return copy


def load_lent(store: SqliteStore, author: NodeKey, load: Callable[[], E]) -> E:
    """*load* from a log that was lent; from what is this node's own, if the rest is no good."""
    if store.meta(META_FALSE) is None:
        try:
            return load()
        except Exception:
            if not store.meta(META_LENT):
                raise
    give_back(store, author)
    return load()


def give_back(store: SqliteStore, author: NodeKey) -> None:
    """
    Throw away what was lent, and keep what *author*, this node, has written since.

    It writes again when a member has shown it the log, as after a repair.
    """
    lent = int.from_bytes(store.meta(META_LENT) or b"", "big")
    mesh_id = store.meta(META_MESH) or b""
    genesis = decode_entry(read_chain(store.meta(META_JOIN_CHAIN))[0])
    found = Remains(
        mesh_id,
        [genesis, *(stored.entry for stored in store.entries(lent))],
        {key: value for key in META_KEYS if (value := store.meta(key)) is not None},
        store.pending(),
        store.peers(),
        proofs=(),
        unreadable=0,
        is_damaged=True,
    )
    rebuilt = rebuild(
        found,
        author=author,
        mode=WAIT_FOR_ONE,
        is_signed=lambda entry: Salvage.is_signed(entry, mesh_id),
    )

    def write(connection: Any) -> None:
        forget(connection)
        gone = [PutMeta(key, b"") for key in (META_LENT, META_FALSE, META_BEHIND)]
        Transaction(connection, {}).write([*gone, *rebuilt.records])

    store.begin_anew(write)
