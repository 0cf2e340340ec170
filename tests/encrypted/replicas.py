"""Replicas of an encrypted mesh. Nothing reaches one unless a test delivers it."""

from attrs import define, field

from capability.bodies import MEMBER, READS_SCOPES, Grant
from capability.boxes import Position, encrypt_data
from capability.data_body import build_data
from capability.entry import KIND_ENCRYPTED, KIND_GRANT, LANE_DATA, make_entry
from capability.ids import CLASS_SHARED, worknode_id
from capability.keys import SeedSigner
from capability.limits import NEVER_MS
from capability.ops import OP_CREATE, OP_REGISTER, Op, Register
from capability.ops import Create as CreateOp
from capability.permissions import MEMBER as PERMS
from capability.permissions import READ, REVOKE
from mesh.core.inputs import BeginEpoch, Revoke
from mesh.core.writes import Create, SetRegister
from mesh.replica.authority.requests import issue
from mesh.replica.write.grants import scopes_under
from mesh.worknode.state.statehash import leaf
from tests.mesh.replica.world import new_mesh, node_of, seed

DAY_MS = 86_400_000


def titled(item, text):
    return Op(OP_REGISTER, 0, item, (), Register(0, "title", text))


def created(parent, key):
    item = worknode_id(parent, CLASS_SHARED, key)
    return Op(OP_CREATE, 0, item, (), CreateOp(parent, CLASS_SHARED, key, "task", 0, 0, b""))


def title_of(node, item):
    return node.replica.store.value(item, 0, "title")


def keychain_of(node):
    return node.replica.entry_store.keychain


def epoch_of_last(node):
    return keychain_of(node).epoch_of(node.log()[-1])


def key_of(node, item, epoch=None):
    """Return the key of *item* that *node* would use."""
    keychain = keychain_of(node)
    epoch = epoch or keychain.epochs.standing(node.now.wall_ms).ranked[0]
    return keychain.item_key(epoch, node.replica.entry_store.fold.paths.of(item))


def add(node, parent, title):
    [item] = node.write(Create(parent, "task", title.encode())).created
    node.write(SetRegister(item, 0, "title", title))
    return item


def ask(node, request):
    effects = issue(node.replica, request, node.now)
    assert effects[-1].error is None
    node.run(effects)


def revoke(node, *grants):
    ask(node, Revoke(0, grants))


def sign(node, kind, body):
    """Append any authority entry to the log of *node*, and return its id."""
    writer = node.replica.writer
    under = writer.session_grants.unrevoked(b"")
    held = node.replica.entry_store.ledger.grants_held(node.signer.public)
    cited = next((it.leaf for it in under), held[0].id if held else b"")
    effects, entry_id = writer.issue(kind, body, cited, node.now)
    node.run(effects + node.replica.finish())
    return entry_id


def grant(node, audience, under=None, *, exp_ms=NEVER_MS, perms=PERMS | REVOKE):
    """Sign a grant, which is restricted to *under* if that is given. Share no key."""
    [own, *_] = node.replica.writer.session_grants.candidates(b"", node.now)
    scopes = scopes_under(own, [under or node.replica.store.root], node.replica.store)
    perms, caveats = (perms, ()) if under is None else (perms & ~READ, (READS_SCOPES,))
    body = Grant(audience, MEMBER, scopes, perms, 8, 0, exp_ms, caveats, "")
    return sign(node, KIND_GRANT, body.encode())


def forged(node, body, *, kind=KIND_ENCRYPTED):
    """Append a data entry with any *body*, which may be a function of the entry's position."""
    replica = node.replica
    seq, prev = replica.writer.session_grants.tip(LANE_DATA)
    [own, *_] = replica.writer.session_grants.candidates(b"", node.now)
    entry = make_entry(
        node.signer,
        mesh_id=replica.mesh_id,
        lane=LANE_DATA,
        seq=seq + 1,
        prev=prev,
        hlc=replica.entry_store.clock.tick(node.now.wall_ms),
        kind=kind,
        leaf=own.leaf,
        body=body(Position(replica.mesh_id, replica.author, seq + 1)) if callable(body) else body,
    )
    node.receive([entry])
    replica.writer.blocked = ""
    return entry


def boxed(node, *pairs):
    """Append an entry with each pair's operation in a box with the pair's key."""
    ops, keys = zip(*pairs, strict=True)
    data = build_data(ops)
    return forged(node, lambda at: encrypt_data(data, at, keys, epoch=keys[0].epoch).encode())


def finished(steps):
    """Return the result of a generator."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value


def deliver(source, target, keep=lambda _: True):
    own = target.signer.public
    target.receive([it for it in source.log() if it.header.author != own and keep(it)])


def take_turn(node):
    """Let *node* give what is missing, as it would once it had waited for its turn."""
    logged = []
    for _ in range(2):
        effects = node.replica.share_keys({b"a peer"}, node.now)
        node.run(effects + node.replica.finish())
        logged += effects
        if (due_ms := node.replica.writer.sharing.due_ms) is not None:
            node.now = type(node.now)(due_ms, node.now.wall_ms)
    return logged


@define
class World:
    """The founder `anna` has the projects `payroll` and `website`, and `page` in the second."""

    mesh: object = field(factory=new_mesh)
    nodes: list = field(factory=list)
    grants: dict = field(factory=dict)
    anna: object = None
    payroll: bytes = b""
    website: bytes = b""
    page: bytes = b""

    def __attrs_post_init__(self):
        self.nodes.append(anna := node_of(self.mesh, self.mesh.root))
        ask(anna, BeginEpoch(0))
        self.anna, root = anna, anna.replica.store.root
        self.payroll, self.website = add(anna, root, "payroll"), add(anna, root, "website")
        self.page = add(anna, self.website, "page")

    def node(self, name):
        node = node_of(self.mesh, SeedSigner(seed(name)))
        node.now = self.anna.now
        self.nodes.append(node)
        return node

    def member(self, name, under=None, **terms):
        node = self.node(name)
        self.grants[name] = grant(self.anna, node.signer.public, under, **terms)
        self.settle()
        return node

    def tick(self, ms):
        for node in self.nodes:
            node.tick(ms)

    def settle(self, *nodes):
        """Exchange everything among *nodes* or all, until none of them has anything to give."""
        nodes = nodes or self.nodes
        for _ in range(10):
            before = [node.replica.table.last for node in nodes]
            for source in nodes:
                take_turn(source)
                for target in nodes:
                    deliver(source, target)
            if before == [node.replica.table.last for node in nodes]:
                return
        raise AssertionError("the members do not stop giving keys")

    def check(self, *nodes):
        """Assert that each node has exactly its part of the founder's state, also from disk."""
        whole = self.anna.replica.store
        for node in nodes or self.nodes:
            for _ in range(2):
                entry_store = node.replica.entry_store
                scopes = (*entry_store.readers.of(node.signer.public, node.now.wall_ms),)
                within = whole.authorization_origins().is_within
                own = {item for item in whole.origins if within(item, scopes)}
                assert own == {it for it in entry_store.store.origins if within(it, scopes)}
                assert all(leaf(entry_store.store, it) == leaf(whole, it) for it in own)
                assert not entry_store.awaits_key(node.now.wall_ms)
                node.reload()
