"""Where a fleet's nodes meet the virtual world: the clock, chance, TCP, threads and the disk."""

from __future__ import annotations

import functools
import math
import os
import random
import time
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from unittest.mock import patch

import ifaddr
import trio
from trio._core import _run as trio_run

from capability import keys
from mesh.api import calls, embedded, own_node
from mesh.features.monitoring import peer_down
from mesh.node import inbox, sliced_work
from mesh.node.commit_thread import Disk
from mesh.operations import timeslice
from tests.fleet.network import HERE

_EPOCH_S = 1_750_000_000
#: The background services that take part in a claim.
_CLAIMING_SERVICES = ("metering", "index", "state")


async def _without_thread(function, *arguments, **_):
    await trio.lowlevel.checkpoint()
    return function(*arguments)


def _adapters():
    return [SimpleNamespace(name="eth0", ips=[SimpleNamespace(ip=HERE.get().ip, is_IPv4=True)])]


def _world(clock, network, seed):
    entropy = random.Random(seed)
    with_services = own_node.with_services

    async def commit(function, *arguments):
        await trio.sleep(entropy.uniform(0.001, 0.005))
        return function(*arguments)

    def without_socket(opening, **options):
        return with_services(opening, **{**options, "serve": False})

    disk = Disk(lambda: commit, flushes=False)
    now = clock.current_time
    return [
        (os, "urandom", entropy.randbytes),
        (random, "_urandom", entropy.randbytes),
        (random, "uniform", entropy.uniform),
        (trio_run, "_ALLOW_DETERMINISTIC_SCHEDULING", True),
        (trio_run, "_r", random.Random(seed)),
        (time, "monotonic", now),
        (time, "time", lambda: _EPOCH_S + now()),
        (time, "time_ns", lambda: int((_EPOCH_S + now()) * 1e9)),
        *((module, "perf_counter", now) for module in (calls, inbox, sliced_work, timeslice)),
        (timeslice, "SLICE_S", math.inf),
        (trio.to_thread, "run_sync", _without_thread),
        (own_node, "open_node", functools.partial(own_node.open_node, disk=disk)),
        (os, "fsync", lambda _: None),
        (trio, "open_tcp_listeners", network.listen),
        (trio, "open_tcp_stream", network.dial),
        (ifaddr, "get_adapters", _adapters),
        (own_node, "with_services", without_socket),
    ]


def _savings():
    """Leave out what costs CPU time, but decides no claim."""
    all_services = embedded.services

    def services(node, *arguments, **options):
        found = all_services(node, *arguments, **options)
        kept = {name: found[name] for name in _CLAIMING_SERVICES}
        return {**kept, "peers": functools.partial(peer_down.prune_peers, node)}

    return [
        (embedded, "services", services),
        (peer_down, "PRUNE_S", 10),
        (keys, "crypto_sign_open", functools.lru_cache(20_000)(keys.crypto_sign_open)),
    ]


@contextmanager
def installed(clock, network, seed, *, is_lean):
    replacements = _world(clock, network, seed)
    if is_lean:
        replacements += _savings()
    with ExitStack() as stack:
        for owner, name, value in replacements:
            stack.enter_context(patch.object(owner, name, value))
        yield
