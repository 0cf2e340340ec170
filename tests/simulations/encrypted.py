"""
Any scenario on an encrypted mesh, whose epochs end often, and restricted members for `pruning`.

The other checkers read all boxes, and skip the restricted members, which `Guests` checks.
"""

from __future__ import annotations

from collections import Counter
from random import Random

from attrs import define, evolve, field

from capability.bodies import MEMBER, READS_SCOPES
from capability.entry import KIND_KEYS, LANE_DATA
from capability.keys import SeedSigner
from capability.ledger import Ledger
from mesh.core.inputs import BeginEpoch, Received, Revoke
from mesh.core.records import PutEntry
from mesh.core.writes import Create
from mesh.engine.wire import encode_message
from mesh.gossip.messages import Push
from mesh.replica.state.keychain import Keychain
from mesh.replica.state.pruned_notes import is_converted
from mesh.worknode.state.statehash import leaf
from simulations import homes
from simulations.checkers.checker import Checker
from simulations.faults.sampling import between
from simulations.identity import seed_of
from simulations.pruning.work import Work
from simulations.run import SETTLE_S
from simulations.strike import SECOND_US
from simulations.watch import Watcher


@define(eq=False)
class Encryption(Watcher):
    """The founder encrypts the mesh. Then any host admits a key and revokes it at once."""

    world: object
    minutes: float
    reached: Counter = field(factory=Counter)
    random: Random = field(init=False)
    _all: Keychain | None = None
    _bodies: dict = field(factory=dict)
    _asked: set = field(factory=set)

    def __attrs_post_init__(self):
        self.random = Random(self.world.seed ^ 0xB0C5)
        self.world.decoder.opened = self._open
        self.at(self.random.uniform(0, 0.2), self._begin)
        for _ in range(self.random.randint(2, 8)):
            self.at(self.random.uniform(0.1, 0.9), self._admit)

    def at(self, share, action, *args):
        """Schedule *action* for when this *share* of the run's faults is over."""
        self.world.at(round((SETTLE_S + 1 + 60 * self.minutes * share) * SECOND_US), action, *args)

    def _begin(self):
        if (founder := self.world.hosts[0]).is_up:
            founder.put(BeginEpoch(founder.next_request()))
        if self._all is None:
            self.world.after(2 * SECOND_US, self._begin)

    def _admit(self):
        # Two at once, which may be on different sides of a split.
        for host in self.random.sample(self.world.hosts[:4], 2):
            if host.is_up and host.is_honest and host.attacker is None:
                key = SeedSigner(self.random.randbytes(32)).public
                request = homes.membership_request(
                    host, key, host.next_request(), akind=MEMBER, label=""
                )
                self._asked.add((host, request.request))
                host.put(evolve(request, exp_ms=host.now.wall_ms + 600_000))

    def answered(self, host, reply):
        if (host, reply.request) in self._asked and isinstance(reply.value, bytes):
            self._asked.remove((host, reply.request))
            self.world.after(0, self._revoke, host, reply.value)

    def _revoke(self, host, grant):
        if host.is_up:
            host.put(Revoke(host.next_request(), (grant,)))
            others = [it for it in self.world.hosts if it is not host]
            pairs = between([host.number], [it.number for it in others])
            self.world.cut(pairs, during=(self.world.now_s, self.world.now_s + 3))
            root = host.running.replica.store.root
            self.world.submit(host, Create(root, "task", nonce=self.random.randbytes(16)))
            self.world.after(SECOND_US, self._relay_without_keys, host, self.random.choice(others))

    def _relay_without_keys(self, host, to):
        links = [link for link, it in to.running.links.items() if it.hello] if to.is_up else []
        if not (links and host.is_up and to.is_honest):
            return
        port, author = host.running.replica.port, host.signer.public
        first = to.running.replica.port.row(author, LANE_DATA).seq + 1
        sent = host.running.sent[LANE_DATA]
        if entries := port.read_range(author, LANE_DATA, first, sent, 50_000):
            to.put(Received(links[0], encode_message(Push(tuple(entries)))))

    def stepped(self, host, inputs, effects):
        entries = host.running.replica.entry_store
        self.reached["late keys"] += bool(entries.locked)
        known = {} if self._all is None else self._all.held
        if roots := [
            it for it in entries.keychain.all_keys() if not it.path and it.tree.epoch not in known
        ]:
            self.reached["epochs"] += len(roots)
            keys = [*roots, *(it for same in known.values() for it in same)]
            self._all = Keychain.of(Ledger(entries.ledger.mesh_id), host.signer, keys)

    def _open(self, entry):
        if self._bodies.get(entry.body) is None and self._all is not None:
            self._bodies[entry.body] = self._all.data_of(entry)
        return self._bodies.get(entry.body)


@define(eq=False)
class Guests(Checker):
    """Admits members for one project each, makes them the only route, and checks what they have."""

    NAME = "guests"
    REGIONS = ("first", "second")

    encryption: Encryption = field(kw_only=True)
    scopes: dict = field(factory=dict)
    _asked: dict = field(factory=dict)
    _work: Work | None = None
    _is_over: bool = False

    def __attrs_post_init__(self):
        encryption = self.encryption
        self._work = Work(self.world, encryption.random, 500_000)
        encryption.at(0, self._tick)
        encryption.at(encryption.random.uniform(0.5, 0.7), self._leave_one_route)
        encryption.at(1, setattr, self, "_is_over", True)
        encryption.at(1.001, self._revive)

    def _tick(self):
        if self._is_over:
            return
        self.world.after(SECOND_US // 2, self._tick)
        founder, random = self.world.hosts[0], self._work.random
        for guest in self.scopes:
            if guest.is_up and random.random() < 0.5:
                self._work.write(guest)
        if not founder.is_up:
            return
        region = random.choice(self.REGIONS)
        swarm, store = homes.swarm_of(founder, region), founder.running.replica.store
        if not store.exists(swarm):
            self.world.submit(founder, *homes.swarm_writes(founder, region))
        elif is_converted(store) and swarm not in self.scopes.values():
            key = SeedSigner(seed_of(self.world.seed, f"ticket {region}"))
            request = homes.invitation_request(founder, key, founder.next_request())
            caveats = (*request.caveats, READS_SCOPES)
            if not self._asked:
                self._asked[request.request] = region
                founder.put(evolve(request, scopes=(swarm,), caveats=caveats))
        else:
            self._work._create(founder, swarm)

    def died(self, host, *, survived):
        if host.number == 0:
            self._asked.clear()

    def answered(self, host, reply):
        region = self._asked.pop(reply.request, None) if host.number == 0 else None
        if region is not None and isinstance(reply.value, bytes):
            ticket = homes.ticket_of(
                host, reply.value, seed_of(self.world.seed, f"ticket {region}")
            )
            guest = self.world.add(region)
            guest.is_honest = False
            self.scopes[guest] = homes.swarm_of(host, region)
            homes.create_from_ticket(guest, ticket)
            self.world.after(0, self._start, guest)

    def _start(self, guest):
        if not guest.is_up:
            guest.start()
        for host in self.world.hosts[:4]:
            guest.add_peer(host.address)

    def _leave_one_route(self):
        others = [it.number for it in self.world.hosts[1:] if it not in self.scopes]
        now_s = self.world.now_s
        self.world.cut(between([0], others), during=(now_s, now_s + 15))
        self.encryption.reached["only route"] += bool(self.scopes)

    def recorded(self, host, records):
        keeper = self.world.hosts[0]
        for record in records if host in self.scopes and keeper.is_up else ():
            if type(record) is PutEntry:
                is_exposed = keeper.running.replica.entry_store.is_exposed(record.entry)
                self.require(host, "has received a plain body", that=not is_exposed)
                is_keys = record.entry.header.kind == KIND_KEYS
                self.require(host, "has given keys", that=not (record.own and is_keys))

    def swapping(self, host, rewrite):
        if host in self.scopes:
            stored = (it.entry for it in rewrite.target.entries())
            is_exposed = any(map(rewrite.new.is_exposed, stored))
            self.require(host, "has kept a plain body", that=not is_exposed)

    def _revive(self):
        """The workload has stopped every host that the other checkers skip."""
        for guest in self.scopes:
            guest.is_gone = False
            self._start(guest)

    def quiesced(self):
        keeper = self.world.hosts[0].running.replica
        for guest, scope in self.scopes.items():
            replica = guest.running.replica
            store, within = replica.store, keeper.store.authorization_origins().is_within
            own = store.authorization_origins().is_within
            self.require(
                guest, "has a foreign item", that=all(own(it, (scope,)) for it in store.origins)
            )
            if replica.port.roots() != keeper.port.roots():
                self.encryption.reached["awaits the keeper"] += 1
                is_due = any(
                    keeper.entry_store.is_exposed(it.entry)
                    for it in keeper.entry_store.reader.entries()
                )
                self.require(guest, "lacks entries, although none is plain", that=is_due)
                continue
            self.require(guest, "waits for a key", that=not replica.key_wait(guest.now.wall_ms))
            for item in (it for it in keeper.store.origins if within(it, (scope,))):
                record = keeper.store.worknodes.get(item)
                # The features refuse a move across the border, which these writes do not pass.
                if record is not None and not record.moves:
                    is_same = leaf(store, item) == leaf(keeper.store, item)
                    self.require(guest, f"differs in the item {item.hex()[:8]}", that=is_same)
                    self.encryption.reached["items compared"] += 1
