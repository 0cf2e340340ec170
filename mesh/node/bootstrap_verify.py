"""
Verification of bootstrap data: first the state against the log, then signatures and index.

A subprocess checks a copy of the database while the node already works with the data. An incorrect
state is rebuilt from the log. If the log itself is invalid, all received data is discarded: this
node's own writes are kept, as in a repair, and the rest is fetched from the members again.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any, Final

import trio

from capability.entry import decode_entry
from capability.ids import NodeKey
from mesh.core.chunks import META_BACKFILL
from mesh.core.effects import Log
from mesh.core.errors import StorageError
from mesh.core.records import PutMeta
from mesh.node.bootstrap_checks import CHECKER, SIGNATURES, STATE
from mesh.node.driver import Driver
from mesh.node.setup import read_chain
from mesh.replica.repair.rebuild import SalvagedHome, rebuild
from mesh.replica.repair.recovery import WAIT_FOR_ONE
from mesh.replica.state import former_keys
from mesh.replica.state.entry_store import META_BOOTSTRAP_FAILED, META_UNVERIFIED
from mesh.replica.state.keychain import HeldKey
from mesh.replica.write.genesis import META_JOIN_CHAIN, META_MESH
from mesh.storage import SqliteStore
from mesh.storage.bootstrap import delete_log
from mesh.storage.salvage import META_KEYS, Salvage
from mesh.storage.transaction import Transaction

#: How often to check whether the whole log has arrived. An estimate.
POLL_S: Final = 0.5
_RUN: Final = "import sys; sys.path[:0] = {}; from mesh.node.bootstrap_checks import main; main()"


class _Replaced(Exception):
    """A pruning has replaced the loan with entries that it verified itself."""


@asynccontextmanager
async def _holding_loan(store: SqliteStore, pruning: trio.Lock) -> AsyncIterator[None]:
    """Keep prunings from replacing the database during a block. Raises `_Replaced` if one has."""
    async with pruning:
        if not store.meta(META_UNVERIFIED):
            raise _Replaced
        yield


async def verify_bootstrap(
    store: SqliteStore, driver: Driver[Any], log: Callable[[Log], None], pruning: trio.Lock
) -> None:
    """
    Verify this node's bootstrap data, if not yet done. *pruning* is the pruner's lock.

    A wrong snapshot is rebuilt from the log. If the log is invalid, all of the data is dropped.
    """
    received_count = int.from_bytes(store.meta(META_UNVERIFIED) or b"", "big")
    if not received_count:
        return
    # Ask the store rather than the engine, which may be replaced in the meantime.
    while store.meta(META_BACKFILL) is not None and store.meta(META_BOOTSTRAP_FAILED) is None:  # noqa: ASYNC110
        await trio.sleep(POLL_S)
    with suppress(_Replaced):
        if problem := (store.meta(META_BOOTSTRAP_FAILED) or b"").decode(errors="replace"):
            async with _holding_loan(store, pruning):
                await _discard_state(driver, log, problem, received_count)
        else:
            await _verify(store, driver, log, pruning, received_count)


async def _verify(
    store: SqliteStore,
    driver: Driver[Any],
    log: Callable[[Log], None],
    pruning: trio.Lock,
    received_count: int,
) -> None:
    folder = store.path.with_name("loan.check")
    try:
        async with _holding_loan(store, pruning):
            keys = (await _running_engine(driver)).replica.entry_store.keychain.all_keys()
            copy = await trio.to_thread.run_sync(_copy_database, store, folder, keys)
        problems = await _run_check(copy, STATE)
        async with _holding_loan(store, pruning):
            if problems["state"]:
                await _discard_state(driver, log, problems["state"], received_count)
            elif not problems["log"]:
                log(Log("info", "loan.confirmed", (("entries", received_count),)))
        problem = problems["log"] or (await _run_check(copy, SIGNATURES))["log"]
        shutil.rmtree(folder, ignore_errors=True)
        async with _holding_loan(store, pruning):
            if problem:
                verdict = PutMeta(META_BOOTSTRAP_FAILED, problem.encode())
                await trio.to_thread.run_sync(store.commit, [verdict])
                await _discard_state(driver, log, problem, received_count)
            else:
                await trio.to_thread.run_sync(store.commit, [PutMeta(META_UNVERIFIED, b"")])
                (await _running_engine(driver)).replica.entry_store.unverified_n = 0
                log(Log("info", "loan.checked", (("entries", received_count),)))
    except _Replaced:
        raise
    except Exception as error:  # noqa: BLE001 - a failed check must not end the node's program
        # The next start retries; until then each entry is verified before it is forwarded.
        log(Log("error", "loan.not_checked", (("error", str(error)),)))
    finally:
        shutil.rmtree(folder, ignore_errors=True)


async def _discard_state(
    driver: Driver[Any], log: Callable[[Log], None], problem: str, received_count: int
) -> None:
    log(Log("error", "loan.false", (("found", problem), ("entries", received_count))))
    # An engine that is being rebuilt would miss this, and may have loaded the same state.
    distrusted = await _running_engine(driver)
    driver.distrust(StorageError(f"this node received invalid bootstrap data: {problem}"))
    while await _running_engine(driver) is distrusted:  # noqa: ASYNC110 - only after invalid data
        await trio.sleep(POLL_S)


async def _running_engine(driver: Driver[Any]) -> Any:
    """Return the node's state machine (engine), waiting if it is being reloaded after a failure."""
    while driver.failure is not None:  # noqa: ASYNC110 - only after a failure
        await trio.sleep(POLL_S)
    return driver.engine


async def _run_check(copy: Path, check: str) -> dict[str, str]:
    program = _RUN.format(repr(sys.path))
    done = await trio.run_process(
        [sys.executable, "-P", "-c", program, str(copy), check],
        stdin=subprocess.DEVNULL,
        capture_stdout=True,
        stderr=subprocess.DEVNULL,
        check=False,
    )
    problems: dict[str, str] = json.loads(done.stdout)
    return problems


def _copy_database(store: SqliteStore, folder: Path, keys: Sequence[HeldKey]) -> Path:
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(mode=0o700)
    store.backup_to(copy := folder / "mesh.db")
    if keys:
        shares = former_keys.encode(keys, CHECKER.public, store.meta(META_MESH) or b"")
        with SqliteStore(copy) as copied:
            copied.commit([PutMeta(former_keys.META, shares)])
    return copy


def load_bootstrapped[E](store: SqliteStore, author: NodeKey, load: Callable[[], E]) -> E:
    """
    Call *load* for a node whose bootstrap data is not verified yet.

    If the data is known to be invalid or loading fails, discard it, keeping the entries of
    *author*, this node, and load again.
    """
    if store.meta(META_BOOTSTRAP_FAILED) is None:
        try:
            return load()
        except Exception:
            if not store.meta(META_UNVERIFIED):
                raise
    discard_bootstrap(store, author)
    return load()


def discard_bootstrap(store: SqliteStore, author: NodeKey) -> None:
    """
    Delete the bootstrap data, keeping what this node, *author*, has written since.

    The node accepts writes again once a peer has sent it the log.
    """
    received_count = int.from_bytes(store.meta(META_UNVERIFIED) or b"", "big")
    mesh_id = store.meta(META_MESH) or b""
    genesis = decode_entry(read_chain(store.meta(META_JOIN_CHAIN))[0])
    remains = SalvagedHome(
        mesh_id,
        [genesis, *(stored.entry for stored in store.entries(received_count))],
        {key: value for key in META_KEYS if (value := store.meta(key)) is not None},
        store.pending(),
        store.peers(),
        proofs=(),
        unreadable=0,
        is_damaged=True,
    )
    rebuilt = rebuild(
        remains,
        author=author,
        mode=WAIT_FOR_ONE,
        is_signed=lambda entry: Salvage.is_signed(entry, mesh_id),
    )

    def write(connection: Any) -> None:
        delete_log(connection)
        cleared = [
            PutMeta(key, b"") for key in (META_UNVERIFIED, META_BOOTSTRAP_FAILED, META_BACKFILL)
        ]
        Transaction(connection, {}).write([*cleared, *rebuilt.records])

    store.replace_log(write)
