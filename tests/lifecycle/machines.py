"""Nodes in memory: real replicas, operations, guards and reconciler, without disk or network."""

import os
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

from capability import permissions
from capability.bodies import CAVEAT_FIELDS
from capability.keys import SeedSigner
from capability.pruning import Order, Pruning
from mesh.features.pruning.plan import plan
from mesh.features.tasks.finishing.reconciler import reconcile
from mesh.gossip.catch_up import CatchUps
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.replica.pruning.exchange import Prunings
from mesh.replica.pruning.rewrite import Rewrite
from mesh.storage.memory import MemoryStore
from mesh.swarm.heartbeats import Beats
from mesh.worknode.backlog.task import RETRY_MS_MAX
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.replica.world import admit, new_mesh, node_of, seed

PERSON = "@person"
#: Nothing can create it, so each machine keeps its index and its agents in memory.
_NO_HOME = Path(os.devnull) / "absent"
_MESH = new_mesh()
_SIGNERS = {name: SeedSigner(seed(name)) for name in "abc"}
_GRANTS = [admit(_MESH, signer.public, perms=permissions.ALL) for signer in _SIGNERS.values()]
#: The machine whose grant is limited to the fields that 0.5.0 writes for such a grant.
LIMITED = "d"
_FIELDS = ("status", "comments", "agents_max", "_pause", "_question", "_sources")
_SIGNERS[LIMITED] = SeedSigner(seed(LIMITED))
_GRANTS.append(
    admit(
        _MESH, _SIGNERS[LIMITED].public, perms=permissions.ALL, caveats=((CAVEAT_FIELDS, _FIELDS),)
    )
)
#: The machine without APPROVE. It is a member only for machines that are given its grant.
WORKER = "w"
_SIGNERS[WORKER] = SeedSigner(seed(WORKER))
WORKER_GRANT = admit(_MESH, _SIGNERS[WORKER].public, perms=permissions.ALL & ~permissions.APPROVE)


def _result(steps, peer):
    """Run the steps of a pruning, with the entries that they want from *peer*."""
    answer = None
    while True:
        try:
            wanted = steps.send(answer)
        except StopIteration as end:
            return end.value
        stored = peer.memory.store.entries_by_id(wanted.ids) if wanted else ()
        answer = [it.entry.encode() for it in stored] or None


class Machine(Node):
    busy_s = 0.0
    is_overloaded = False
    pruner = property(
        lambda _: SimpleNamespace(
            after_swap=[], take_backlog=lambda: None, files=SimpleNamespace(lock=None)
        )
    )
    meters = SimpleNamespace(heard={})
    hiccups = SimpleNamespace(current=lambda _: None, has_contact=True)

    def __init__(self, name, more_grants=()):
        signer = _SIGNERS[name]
        config, home = SimpleNamespace(name=name), SimpleNamespace(path=_NO_HOME)
        parts = {"signer": signer, "mesh_id": _MESH.id, "config": config, "home": home}
        super().__init__(SimpleNamespace(**parts, log=lambda _: None))
        self.memory = node_of(_MESH, signer, [*_GRANTS, *more_grants])
        self._beats = Beats(_MESH.id, signer, None, None, None)
        #: The entries that it has, by id, and the steps that they came from.
        self.entries, self.knows = {}, set()

    @property
    def replica(self):
        return self.memory.replica

    @property
    def beats(self):
        return self._beats

    @property
    def catch_ups(self):
        return CatchUps(self.replica.port)

    @property
    def prunings(self):
        return Prunings(self.replica, None, None)

    def now(self):
        return self.memory.now

    def known_peers(self):
        return ()

    link_syncs = known_peers

    def peers_with_own_log(self):
        return set()

    def hellos(self):
        return {}

    peer_names = skews_ms = hellos

    def expects_peer(self):
        return False

    def one_entry(self):
        return nullcontext()

    async def settled(self):
        return

    durable = seal = settled

    async def submit(self, writes, *, session="", level=None):
        reply = self.memory.write(*writes, session=session)
        if isinstance(reply, Exception):
            raise reply
        self._note_own_entries()

    def _note_own_entries(self):
        self.entries |= {entry.id: entry for entry in self.replica.take_new_entries()}

    def prune(self):
        """Prune all that may go, with the founder's signature."""
        self.memory.tick(1)
        now_ms = self.now().wall_ms
        composed = _result(plan(self, now_ms, None), self).composed
        manifest = composed.manifest.encode()
        order = Order.sign(_MESH.root, _MESH.id, manifest, generation=1, at_ms=now_ms)
        self._rewrite(Pruning.of(order, manifest), self, composed)

    async def follow(self, keeper):
        self._rewrite(keeper.replica.entry_store.ledger.pruning, keeper)
        await reconcile(self)

    def _rewrite(self, pruning, peer, composed=None):
        rewrite = Rewrite(self.replica, pruning, MemoryStore(), self.now, composed)
        _result(rewrite.steps(), peer)
        self.memory.store.commit(rewrite.finish())
        self.memory.store.replace_log_with(rewrite.target)
        self.replica.reload(rewrite.changed, self.now())
        self.memory.run(self.replica.write_stubs(self.now()) + self.replica.seal())
        self._note_own_entries()

    async def call(self, operation, session=PERSON, /, **arguments):
        spec = OPERATIONS[operation]
        if session == PERSON and "person" in (argument.name for argument in spec.arguments):
            arguments["person"] = True
        context = Context(self, is_running=True)
        return await perform(context, spec, {"session": session, "answer": "short", **arguments})

    async def hear(self, entries, steps=()):
        """Receive entries, and return whether any was new."""
        news = {key: entry for key, entry in entries.items() if key not in self.entries}
        self.knows.update(steps)
        if news:
            self.memory.receive(list(news.values()))
            self.entries |= news
            await reconcile(self)
        return bool(news)

    def stage(self, task):
        """The stage once any retry's delay is over. A claim by id does not wait for that."""
        return self.tasks.stage(id_bytes(task), self.now().wall_ms + RETRY_MS_MAX + 60_000)

    def history(self, task):
        return history_of(self.replica.store, id_bytes(task))
