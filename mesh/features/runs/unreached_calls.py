"""
The `once` calls that an earlier run has made, and that the present run has not reached.

Two names are two effects, but one step may have been another's fallback: a voucher for a declined
card. If a later run tries the card again, no ticket of that step stops it. So a run that has left
the path of an earlier one asks a person before each new call.

Within one start, stored steps keep a run on its path. Only a call without a result can be passed
by there. After a fresh start any call can, and those that a person was asked about are reached.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from capability.ids import WorknodeId
from mesh.core.step_keys import OnceQuestion, is_note, once_key
from mesh.features.agents.questions import threads_of
from mesh.node.node import Node
from mesh.replica.replica import Replica
from mesh.worknode.resumption.parts import address_of, part_of
from mesh.worknode.resumption.steps import continued_line, era_of, fresh_start_hlc, steps_by_signer
from mesh.worknode.syntax.text import id_text
from mesh.worknode.tickets import once
from mesh.worknode.tickets.counterparts import Counterparts


def unreached_calls(node: Node, task: WorknodeId, own: once.Ticket) -> list[once.Ticket] | None:
    """
    Return the live tickets that the run with the ticket *own* has not reached.

    Return None if a person has already decided about its step. Cost: O(the tickets of the task and
    its counterparts), and if any of them is in question, O(the steps and parts of those tasks).
    """
    replica = node.replica
    address = address_of(replica.store, task)
    calls = chain(_own_calls(replica, task, own), _counterparts_calls(node, address, own.step))
    if not (earlier := [it for it in calls if it.step != own.step]):
        return []
    questions = [it for it in _questions(replica, task) if not it.is_about_path]
    if any(it.step == own.step for it in questions):
        return None
    asked = {it.ticket for it in questions}
    steps = [step for it in {task, address} for step in continued_line(replica, it, ()).steps]
    results = {once_key(it.name) for it in steps if not is_note(it.key)}
    tried = {once_key(it.name) for it in steps}
    # A stored error stands for a call of this start, but not for another start's call of that step.
    return [
        it
        for it in earlier
        if it.id not in asked and it.step not in (tried if it.start == own.start else results)
    ]


def _own_calls(replica: Replica, task: WorknodeId, own: once.Ticket) -> Iterator[once.Ticket]:
    store = replica.store
    address = address_of(store, task)
    start_hlc = fresh_start_hlc(store, address)
    for ticket in once.live_tickets(store.worknodes[address]):
        if ticket.start == own.start:
            if ticket.result is None and ticket.attempt != own.attempt:
                yield ticket
        elif ticket.hlc < start_hlc or ticket.start.startswith(id_text(task)):
            yield ticket


def _counterparts_calls(node: Node, address: WorknodeId, step: str) -> Iterator[once.Ticket]:
    """One with another input may have done other work, unless both tasks have tried one step."""
    replica = node.replica
    others = node.services.get(Counterparts).of(replica, address)
    tried = {step, *_tried_steps(replica, address)} if others else set()
    for other in filter(replica.store.exists, others):
        tickets = once.live_tickets(replica.store.worknodes[other])
        if tickets and step in _tried_steps(replica, other):
            yield from tickets
        else:
            yield from (it for it in tickets if it.step in tried)


def _tried_steps(replica: Replica, address: WorknodeId) -> set[str]:
    """Return the keys of the steps whose results or errors a task or its parts have stored."""
    store = replica.store
    parts = (it for it in store.tree.family(address) if part_of(store, it) is not None)
    stored = (it for task in (address, *parts) for _, it in steps_by_signer(replica, task))
    return {once_key(it.name) for it in stored}


def _questions(replica: Replica, task: WorknodeId) -> Iterator[OnceQuestion]:
    """Yield what the present start has asked about `once` steps, in any of its parts."""
    store = replica.store
    address = address_of(store, task)
    start_hlc = fresh_start_hlc(store, address)
    places = ((it, part_of(store, it)) for it in store.tree.family(address))
    parts = (it for it, part in places if part is not None and part.era == start_hlc)
    for item in {task, address, *parts}:
        era = era_of(replica, item)
        for thread in threads_of(replica, item):
            if thread.era == era and (question := thread.about_once):
                yield question
