"""
The protocol of `once` as states and moves. A node is the set of entries that it stores.

A barrier has three kinds of move. It *begins* with what its node stores. A peer *answers*: it
stores that, and replies with all that it stores. It *ends* once enough peers have answered, and
only then does its node store the replies. A split or a pause is a move that comes late, or never.

Gossip matters only where it can lead to a call. A further ticket can only prevent one, so only
lists, settlements and withdrawals spread: before each decision, a node may have got any of them.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from functools import cache
from typing import Any, NamedTuple

from attrs import frozen

from capability.ids import NodeKey
from mesh.worknode.swarms.hosts import Host, Hosts
from mesh.worknode.tickets import host_lists, once
from mesh.worknode.tickets.host_lists import HostList

FOUNDER = "a"
NODES = "abcd"
#: The phases of a run or a settlement. During a barrier, its phase is that barrier's number.
IDLE = -1
ENDED = -2


class Entry(NamedTuple):
    """*kind* is `list`, `settled`, `ticket` or `withdrawn`; *name* says which one."""

    kind: str
    name: str
    author: str


Entries = frozenset[Entry]


@frozen(kw_only=True)
class Rules:
    """The product's rules, and two that its barriers and its recovery keep."""

    deciding: Callable[..., Any] = host_lists.deciding
    quorums: Callable[..., Any] = host_lists.quorums
    has_covered: Callable[..., bool] = host_lists.has_covered
    barriers_to_settle: Callable[..., Any] = host_lists.barriers_to_settle
    may_settle: Callable[..., bool] = host_lists.may_settle
    is_granted: Callable[..., bool] = once.is_granted
    exchanges_all_lanes: bool = True
    awaits_recovery: bool = True


@frozen(kw_only=True)
class Setting:
    """
    What is enumerated.

    Attributes:
        hosts: The settled list with which all nodes begin.
        runs: The node of each of the two runs.
        changes: Each further list, after the node that gives it and settles it.
        tries: How many tickets a run may write.
        deaths: How many nodes may die. A dead node returns with its disk, but without its run.
        restores: How many nodes may lose all that they have stored since the beginning.
    """

    hosts: str
    runs: str
    changes: tuple[tuple[str, str], ...] = ()
    tries: int = 1
    deaths: int = 0
    restores: int = 0


class Process(NamedTuple):
    """A run, or the settlement of the list *name*."""

    name: str
    node: str
    phase: int = IDLE
    tries: int = 0
    asked: tuple[HostList, ...] = ()
    sent: Entries = frozenset()
    peers: frozenset[str] = frozenset()
    replies: Entries = frozenset()

    @property
    def is_run(self) -> bool:
        return self.name.startswith("run")

    @property
    def ticket(self) -> str:
        return f"{self.name}.{self.tries}"

    def in_phase(self, phase: int) -> Process:
        return Process(self.name, self.node, phase, self.tries)


class State(NamedTuple):
    stored: tuple[Entries, ...]
    processes: tuple[Process, ...]
    #: The tickets whose calls the bank has got.
    calls: frozenset[str] = frozenset()
    deaths: int = 0
    restores: int = 0

    def at(self, node: str) -> Entries:
        return self.stored[NODES.index(node)]

    def storing(self, node: str, entries: Entries) -> State:
        stored = list(self.stored)
        stored[NODES.index(node)] = entries
        return self._replace(stored=tuple(stored))

    def adding(self, node: str, *entries: Entry) -> State:
        return self.storing(node, self.at(node).union(entries))

    def having(self, changed: Process) -> State:
        processes = (changed if it.name == changed.name else it for it in self.processes)
        return self._replace(processes=tuple(processes))

    @property
    def written(self) -> Entries:
        return frozenset().union(*self.stored)


#: What has happened, in words, and the next state.
Move = tuple[str, State]


def key_of(node: str) -> NodeKey:
    return NodeKey(node.encode() * 32)


def hosts_of(nodes: str) -> Hosts:
    return Hosts(tuple(Host.of(node, key_of(node)) for node in nodes))


class Model:
    def __init__(self, setting: Setting, rules: Rules) -> None:
        self.setting = setting
        self.rules = rules
        #: By name. Later names sort later, as timestamps do.
        self._lists = {f"list{n}": nodes for n, (_, nodes) in enumerate(setting.changes, 1)}
        self._deciding = cache(self._deciding)
        self._quorums = cache(self._quorums)

    def beginning(self) -> State:
        runs = [Process(f"run{n}", node) for n, node in enumerate(self.setting.runs, 1)]
        givers = [node for node, _ in self.setting.changes]
        settlements = list(map(Process, self._lists, givers, strict=False))
        return State((frozenset(),) * len(NODES), (*runs, *settlements))

    def moves(self, state: State) -> Iterator[Move]:
        for process in state.processes:
            if process.phase == IDLE:
                yield from self._beginnings(state, process)
            elif process.phase != ENDED:
                yield from self._barrier_moves(state, process)
        yield from self._faults(state)

    # What a node decides.

    def _deciding(self, entries: Entries) -> tuple[HostList, ...]:
        settled = {it.name for it in entries if it.kind == "settled"}
        given = [
            HostList(it.name, hosts_of(self._lists[it.name]), it.name in settled)
            for it in entries
            if it.kind == "list"
        ]
        first = HostList("list0", hosts_of(self.setting.hosts), is_settled=True)
        return tuple(self.rules.deciding([[first, *given]], key_of(FOUNDER)))

    def _quorums(self, node: str, lists: tuple[Hosts, ...]) -> list[tuple[int, set[str]]]:
        quorums = self.rules.quorums(lists, key_of(node), [key_of(it) for it in NODES])
        return [(it.needed, {chr(key[0]) for key in it.peers}) for it in quorums]

    def _barriers(self, process: Process) -> list[list[Hosts]]:
        if process.is_run:
            return [[it.hosts for it in process.asked]]
        return self.rules.barriers_to_settle(process.asked, ())

    def _after_gossip(self, state: State, node: str) -> Iterator[State]:
        unknown = sorted(it for it in state.written - state.at(node) if it.kind != "ticket")
        for count in range(len(unknown) + 1):
            for entries in itertools.combinations(unknown, count):
                yield state.adding(node, *entries)

    # Beginnings.

    def _beginnings(self, state: State, process: Process) -> Iterator[Move]:
        if not process.is_run and not process.tries:
            given = state.adding(process.node, Entry("list", process.name, process.node))
            yield f"{process.node} gives {process.name}", given.having(process._replace(tries=1))
            return
        for informed in self._after_gossip(state, process.node):
            if process.is_run:
                yield from self._begin_run(informed, process)
                continue
            # Only the last known list is settled.
            if self._deciding(informed.at(process.node))[0].at == process.name:
                yield f"{process.name} begins to settle", self._begin(informed, process)

    def _begin_run(self, state: State, run: Process) -> Iterator[Move]:
        rival = once.rival_of("", _tickets(state.at(run.node)))
        if rival is None:
            run = run._replace(tries=run.tries + 1)
            asking = state.adding(run.node, Entry("ticket", run.ticket, run.node))
            yield f"{run.ticket} asks on {run.node}", self._begin(asking, run)
        elif _is_void(state, rival.id):
            withdrawn = state.adding(run.node, Entry("withdrawn", rival.id, run.node))
            yield f"a person on {run.node} rightly says that {rival.id} has not paid", withdrawn

    def _begin(self, state: State, process: Process) -> State:
        entries = state.at(process.node)
        return state.having(process._replace(phase=0, asked=self._deciding(entries), sent=entries))

    # Barriers.

    def _barrier_moves(self, state: State, process: Process) -> Iterator[Move]:
        quorums = self._quorums(process.node, tuple(self._barriers(process)[process.phase]))
        unmet = [peers for needed, peers in quorums if len(peers & process.peers) < needed]
        for peer in sorted(set().union(*unmet) - process.peers):
            yield f"{peer} answers {process.name}", self._answer(state, process, peer)
        if not unmet:
            replied = state.adding(process.node, *process.replies)
            for informed in self._after_gossip(replied, process.node):
                yield self._end(informed, process)

    def _answer(self, state: State, process: Process, peer: str) -> State:
        state = state.adding(peer, *self._exchanged(process.sent, process.node))
        replies = process.replies | self._exchanged(state.at(peer), peer)
        return state.having(process._replace(peers=process.peers | {peer}, replies=replies))

    def _exchanged(self, entries: Entries, node: str) -> Entries:
        if self.rules.exchanges_all_lanes:
            return entries
        return frozenset(it for it in entries if it.author == node)

    def _end(self, state: State, process: Process) -> Move:
        entries = state.at(process.node)
        deciding = self._deciding(entries)
        if process.is_run:
            return self._decide(state, process, self.rules.has_covered(process.asked, deciding))
        if process.phase + 1 < len(self._barriers(process)):
            following = process.in_phase(process.phase + 1)
            following = following._replace(asked=process.asked, sent=entries)
            return f"{process.name} begins its next barrier", state.having(following)
        if not self.rules.may_settle(process.asked, deciding, is_list_hidden=False):
            return f"{process.name} has learnt of a change", state.having(process.in_phase(IDLE))
        settled = state.adding(process.node, Entry("settled", process.name, process.node))
        return f"{process.name} is settled", settled.having(process.in_phase(ENDED))

    def _decide(self, state: State, run: Process, has_passed: bool) -> Move:
        tickets = _tickets(state.at(run.node))
        if self.rules.is_granted(run.ticket, tickets, has_passed=has_passed, is_hidden=False):
            state = state.having(run.in_phase(ENDED))
            return f"{run.ticket} calls", state._replace(calls=state.calls | {run.ticket})
        state = state.having(run.in_phase(IDLE if run.tries < self.setting.tries else ENDED))
        withdrawn = Entry("withdrawn", run.ticket, run.node)
        return f"{run.ticket} withdraws", state.adding(run.node, withdrawn)

    # Faults.

    def _faults(self, state: State) -> Iterator[Move]:
        for node in NODES:
            dead = _after_death(state, node)
            if state.deaths < self.setting.deaths and dead != state:
                yield f"{node} dies", dead._replace(deaths=state.deaths + 1)
            if state.restores < self.setting.restores and state.at(node):
                restored = dead.storing(node, frozenset())._replace(restores=state.restores + 1)
                # A restored node answers once it has caught up with every other member.
                caught_up = restored.storing(node, restored.written)
                yield f"{node} is restored", caught_up if self.rules.awaits_recovery else restored


def _after_death(state: State, node: str) -> State:
    """A run that has begun ends with its node. A settlement begins again."""
    for process in state.processes:
        if process.node == node and process.phase >= 0:
            state = state.having(process.in_phase(ENDED if process.is_run else IDLE))
    return state


def _tickets(entries: Entries) -> list[once.Ticket]:
    withdrawn = {it.name for it in entries if it.kind == "withdrawn"}
    names = sorted(it.name for it in entries if it.kind == "ticket")
    return [once.Ticket(name, is_withdrawn=name in withdrawn) for name in names]


def _is_void(state: State, ticket: str) -> bool:
    """Whether the ticket's call has not happened, and cannot happen any more."""
    is_open = any(it.ticket == ticket and it.phase >= 0 for it in state.processes)
    return not is_open and ticket not in state.calls


@frozen
class Exploration:
    """*second_call* has the shortest moves to one, if there are any."""

    states: int
    callers: set[str]
    second_call: list[str]


def explore(setting: Setting, rules: Rules) -> Exploration:
    model = Model(setting, rules)
    queue = [model.beginning()]
    causes: dict[State, tuple[str, State] | None] = {queue[0]: None}
    callers: set[str] = set()
    for state in queue:
        callers |= {ticket.partition(".")[0] for ticket in state.calls}
        if len(state.calls) > 1:
            return Exploration(len(causes), callers, _moves_to(state, causes))
        for words, following in model.moves(state):
            if following not in causes:
                causes[following] = words, state
                queue.append(following)
    return Exploration(len(causes), callers, [])


def _moves_to(state: State, causes: dict[State, tuple[str, State] | None]) -> list[str]:
    moves = []
    while (cause := causes[state]) is not None:
        words, state = cause
        moves.append(words)
    return moves[::-1]
