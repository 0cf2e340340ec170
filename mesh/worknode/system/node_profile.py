"""
Node profiles: the item in the agents folder in which a node publishes facts about itself.

Its id is derived from the node's key, so no other node can create it or write its own fields. It is
created on first use. A restricted member's profile and agents are in the folder of its subtree.
"""

from __future__ import annotations

from typing import Final, NamedTuple, TypedDict

from capability.ids import CLASS_OWN, NodeKey, WorknodeId, own_key, worknode_id
from capability.keys import PUBLIC_BYTES
from capability.ops import NS_SELF
from crdt.hlc import milliseconds
from crdt.memo import memoized
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import Json, id_bytes, id_text, to_json
from mesh.worknode.system.folders import folder_id, folders_named, is_created_in, scope_of_folder
from mesh.worknode.system.profile_copies import copies, joined, with_copies

#: The agents folder.
FOLDER: Final = "agents"
#: The nonce of the node's default session: all zeros.
NO_SESSION: Final = bytes(16)
#: An agent's fields for its session name, and for the process whose exit ends the session.
AGENT_SESSION: Final = "session"
AGENT_PROCESS: Final = "process"
#: The name that a node has been given since it joined.
NAME: Final = "_name"
#: When a node has permanently left the mesh.
LEFT: Final = "_left"
#: Maps the process of each worker to its subtree, which gives the machine its shares.
WORKERS: Final = "_budget_workers"
#: Lists each `Post` of those workers, while a swarm has `share_by=region`.
POSTS: Final = "_posts"
#: Repeats the processes of those workers while a swarm names hosts, to show that the node follows
#: the majority. A member whose copy differs has left before it learnt of the hosts, and so goes on
#: working in its share.
FOLLOWERS: Final = "_majority_workers"
#: When a node has moved its profile here from another subtree.
MOVED: Final = "_moved"
#: The other subtrees in which a divided profile has a part.
PARTS: Final = "_parts"
#: The filters of a machine's workers and of its reviewers, their statuses, and its landers.
TAKERS: Final = "_workers"
REVIEWERS: Final = "_reviewers"
LOOPS: Final = "_loops"
LANDERS: Final = "_landers"
#: Why its workers are in trouble.
PAUSED: Final = "_paused_workers"
HELD_JOBS: Final = "_held_jobs"
SLOWED: Final = "_slowed_workers"
STOPPED: Final = "_stopped_worker"
#: The fields that may have text of any subtree in which the node works.
QUOTING: Final = frozenset(
    {TAKERS, REVIEWERS, LOOPS, LANDERS, PAUSED, HELD_JOBS, SLOWED, STOPPED}
    | {"_setup_needed", "_service_failing"}
)
#: Cached profile ids, since listings name the same authors repeatedly. A guess.
_PROFILES_MAX: Final = 1_024


def own_scope(store: Store, author: NodeKey) -> WorknodeId:
    """Return the subtree whose system folders have a node's own records; usually the root."""
    scopes = store.scopes.by_holder.get(author, (store.root,))
    if len(scopes) == 1:
        return scopes[0]

    def rank(scope: WorknodeId) -> tuple[int, bool, bool]:
        profile = record_id(store, scope, author, NO_SESSION)
        moved = store.register(profile, NS_SELF, MOVED)
        return moved.hlc if moved else 0, store.exists(profile), scope == store.root

    return max(scopes, key=rank)


def is_restricted(store: Store, author: NodeKey) -> bool:
    return own_scope(store, author) != store.root


def is_divided(store: Store, author: NodeKey) -> bool:
    """
    Whether a node has had a subtree outside the one with its profile, whose readers may lack it.

    Such a node writes the `QUOTING` fields in parts: in each subtree, what concerns that subtree.
    """
    scopes = {*store.scopes.by_holder.get(author, ()), *store.scopes.restricted.get(author, ())}
    if len(scopes) < 2:
        return False
    own = own_scope(store, author)
    return not all(is_created_in(store, scope, own) for scope in scopes)


def with_parts(store: Store, author: NodeKey, name: str, value: Json) -> Json:
    """Join the other parts of a field to the *value* that it has in the profile."""
    if author == store.author and name in store.undivided and is_divided(store, author):
        return to_json(store.undivided[name])
    texts = to_json(store.value(profile_id(store, author), NS_SELF, PARTS))
    for scope in filter(None, map(id_bytes, map(str, texts))) if isinstance(texts, list) else ():
        part = store.value(record_id(store, scope, author, NO_SESSION), NS_SELF, name)
        value = joined(value, to_json(part))
    return value


@memoized(_PROFILES_MAX)
def _record_id(root: WorknodeId, scope: WorknodeId, author: NodeKey, nonce: bytes) -> WorknodeId:
    return worknode_id(folder_id(root, FOLDER, scope), CLASS_OWN, own_key(author, nonce))


def record_id(store: Store, scope: WorknodeId, author: NodeKey, session: bytes) -> WorknodeId:
    """Return the id that the record of a node's session has in the subtree *scope*."""
    return _record_id(store.root, scope, author, session or NO_SESSION)


def profile_id(store: Store, author: NodeKey) -> WorknodeId:
    """Return the id of a node's profile, whether or not it exists."""
    scope = own_scope(store, author) if store.scopes.has_subtrees else store.root
    return _record_id(store.root, scope, author, NO_SESSION)


def agent_id(store: Store, author: NodeKey, session: bytes) -> WorknodeId:
    """Return the id of a session's record. One from before a move of the profile counts too."""
    nonce = session or NO_SESSION
    if not store.scopes.has_subtrees:
        return _record_id(store.root, store.root, author, nonce)
    scopes = (own_scope(store, author), *store.scopes.by_holder.get(author, ()))
    records = [_record_id(store.root, scope, author, nonce) for scope in scopes]
    return next(filter(store.exists, records), records[0])


def machine_of(store: Store, item: WorknodeId) -> NodeKey | None:
    """Return the node whose agent or profile *item* is; None for any other item."""
    origin = store.origins.get(item)
    if origin is None or origin.key_class != CLASS_OWN:
        return None
    machine = NodeKey(origin.key[:PUBLIC_BYTES])
    scope = scope_of_folder(store, origin.parent, FOLDER)
    # A restricted member could create a record in another machine's name.
    is_own = scope == store.root or scope in store.scopes.by_holder.get(machine, ())
    return machine if is_own else None


def agent_records(store: Store) -> dict[WorknodeId, NodeKey]:
    """Return the agents and profiles that are not archived, with their machines, in order."""
    items = (it for folder in folders_named(store, FOLDER) for it in store.siblings(folder))
    return {item: machine for item in items if (machine := machine_of(store, item))}


def _published(store: Store, author: NodeKey, name: str) -> Json:
    value = to_json(store.value(profile_id(store, author), NS_SELF, name))
    return with_copies(store, author, name, value) if store.scopes.restricted else value


def profile_name(store: Store, author: NodeKey) -> str:
    """Return the display name that a node has set for itself after joining; empty if none."""
    name: object = store.value(profile_id(store, author), NS_SELF, NAME)
    if name is None and store.scopes.restricted:
        name = with_copies(store, author, NAME, None)
    return name if isinstance(name, str) else ""


def has_left(store: Store, author: NodeKey) -> bool:
    """Return whether a node has announced that it has permanently left the mesh."""
    if store.scopes.restricted:
        return _published(store, author, LEFT) is not None
    return store.value(profile_id(store, author), NS_SELF, LEFT) is not None


def published_workers(store: Store, author: NodeKey) -> dict[str, WorknodeId]:
    """Return the subtree of each worker that a node has published, by process."""
    stored = _published(store, author, WORKERS)
    pairs = stored.items() if isinstance(stored, dict) else ()
    return {process: under for process, text in pairs if (under := id_bytes(str(text)))}


class Post(NamedTuple):
    """Where one loop of a worker runs, and what it takes. Without *skills*, it takes any task."""

    process: str
    subtree: WorknodeId
    region: str
    skills: str | None

    def row(self) -> Json:
        return [self.process, id_text(self.subtree), self.region, self.skills]


def published_posts(store: Store, author: NodeKey) -> list[Post]:
    """Return the posts of a node's published workers. A profile of 0.9.0 or earlier has none."""
    stored = _published(store, author, POSTS)
    if not isinstance(stored, list):
        return []
    # After a downgrade, a node replaces its workers and leaves their posts behind.
    workers = published_workers(store, author)
    posts = []
    for row in stored:
        match row:
            case [str(process), str(under), str(region), str() | None as skills]:
                if process in workers and (subtree := id_bytes(under)):
                    posts.append(Post(process, subtree, region, skills))
    return posts


def published_followers(store: Store, author: NodeKey) -> list[Json]:
    stored = _published(store, author, FOLLOWERS)
    return stored if isinstance(stored, list) else []


def ignores_majority(store: Store, author: NodeKey) -> bool:
    """Return whether a node has workers, and has not said that they follow a majority."""
    followers = published_followers(store, author)
    return any(process not in followers for process in published_workers(store, author))


def workers_published_ms(store: Store, author: NodeKey) -> int:
    """Return when a node last published its workers or their posts; 0 if never."""
    profile = profile_id(store, author)
    cells = [store.register(profile, NS_SELF, name) for name in (WORKERS, POSTS)]
    cells += (cell for name in (WORKERS, POSTS) for cell in copies(store, author, name))
    return max(milliseconds(it.hlc) if it is not None else 0 for it in cells)


class MemberRef(TypedDict):
    """A reference to a member in a result: its public key and name."""

    node_id: str
    name: str
