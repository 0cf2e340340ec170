"""Real nodes of a mesh with two projects, one of which a contractor may read."""

import os
import sqlite3
from contextlib import asynccontextmanager, closing

from capability.bodies import MEMBER, READS_SCOPES
from capability.limits import NEVER_MS
from capability.permissions import MEMBER as PERMS
from mesh.core.inputs import Revoke
from mesh.core.writes import Create, SetRegister
from mesh.features.pruning.conversion import convert
from mesh.node.clock import wall_ms
from mesh.node.invitations import issue_ticket
from mesh.node.setup import prepare_join
from mesh.replica.authority.reusable import Terms
from mesh.worknode.state.statehash import leaf
from tests.mesh.node.nodes import founded
from tests.mesh.node.pruned import running
from tests.waiting import until


async def add(node, parent, title, kind="task"):
    [item] = (await node.submit([Create(parent, kind, None, os.urandom(16))])).created
    await node.submit([SetRegister(item, 0, "title", title)])
    return item


def title_of(node, item):
    return node.replica.store.value(item, 0, "title")


def titles(node):
    store = node.replica.store
    return {title_of(node, it) for it in store.origins if store.exists(it)} - {None}


@asynccontextmanager
async def office(tmp_path):
    """Yield the founder, and its projects Payroll and Website, each with a task."""
    async with running(founded(tmp_path / "office")) as node:
        root = node.replica.store.root
        payroll = await add(node, root, "SECRET project", "project")
        website = await add(node, root, "Website", "project")
        await add(node, payroll, "SECRET before")
        await add(node, website, "page before")
        yield node, payroll, website


def terms_for(inviter, under=None):
    scopes, caveats = (under or inviter.replica.store.root,), (READS_SCOPES,) if under else ()
    return Terms(scopes, PERMS, "member", wall_ms() + 60_000, NEVER_MS, caveats)


async def invited(inviter, home, under=None):
    """Prepare the home of a member, which is restricted to *under* if that is given."""
    if under is not None:
        await convert(inviter)
    ticket = await issue_ticket(inviter, terms_for(inviter, under), ())
    prepare_join(home, ticket, home.name, wall_ms())
    return home


async def grant(issuer, member, under):
    return await issuer.issue_grant(
        member.node_key,
        akind=MEMBER,
        scopes=[under],
        perms=PERMS,
        max_depth=8,
        exp_ms=NEVER_MS,
        caveats=[READS_SCOPES],
    )


async def revoke(issuer, *grants):
    await issuer.request(lambda number: Revoke(number, grants, None, ""))


def grants_of(member):
    return [leaf for leaf, _ in member.replica.entry_store.ledger.grants_to(member.node_key)]


async def agree(full, *others):
    """Wait for one log, and check that each item of each node is as the full reader has it."""

    def mark(node):
        is_busy = node.pruner.rewrite or node.replica.key_wait(wall_ms())
        return node if is_busy else (node.prunings.own, node.replica.frontier_hash())

    await until(lambda: len({mark(it) for it in (full, *others)}) == 1)
    for node in others:
        store = node.replica.store
        if node.replica.entry_store.readers.reads_all(node.node_key, wall_ms()):
            assert node.replica.state_hash() == full.replica.state_hash()
        for item in store.origins:
            assert leaf(store, item) == leaf(full.replica.store, item)


def stored_text(node):
    """Return all that a node's database has, with its bundles unpacked."""
    with closing(sqlite3.connect(node.home.database_path)) as connection:
        rows = "\n".join(connection.iterdump()).encode()
    bodies = (it.entry.body for it in node.replica.entry_store.reader.entries())
    return b"".join([rows, *bodies, repr(titles(node)).encode()])
