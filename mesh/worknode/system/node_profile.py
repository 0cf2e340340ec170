"""
Node profiles: the item in the agents folder in which a node publishes facts about itself.

Its id is derived from the node's key, so no other node can create it or write its own fields. It is
created on first use.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final, NamedTuple, TypedDict

from capability.ids import CLASS_OWN, CLASS_SHARED, NodeKey, WorknodeId, own_key, worknode_id
from capability.ops import NS_SELF
from crdt.hlc import milliseconds
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import Json, id_bytes, id_text, to_json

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
#: Cached profile ids, since listings name the same authors repeatedly. A guess.
_PROFILES_MAX: Final = 1_024


def folder_of(root: WorknodeId) -> WorknodeId:
    """Return the id of the top-level `agents` folder, whether or not it exists yet."""
    return worknode_id(root, CLASS_SHARED, FOLDER.encode())


@lru_cache(maxsize=_PROFILES_MAX)
def profile_id(root: WorknodeId, author: NodeKey) -> WorknodeId:
    """Return the id of a node's profile, whether or not it exists."""
    return worknode_id(folder_of(root), CLASS_OWN, own_key(author, NO_SESSION))


def profile_name(store: Store, author: NodeKey) -> str:
    """Return the display name that a node has set for itself after joining; empty if none."""
    name = store.value(profile_id(store.root, author), NS_SELF, NAME)
    return name if isinstance(name, str) else ""


def has_left(store: Store, author: NodeKey) -> bool:
    """Return whether a node has announced that it has permanently left the mesh."""
    return store.value(profile_id(store.root, author), NS_SELF, LEFT) is not None


def published_workers(store: Store, author: NodeKey) -> dict[str, WorknodeId]:
    """Return the subtree of each worker that a node has published, by process."""
    stored = to_json(store.value(profile_id(store.root, author), NS_SELF, WORKERS))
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
    stored = to_json(store.value(profile_id(store.root, author), NS_SELF, POSTS))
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
    stored = to_json(store.value(profile_id(store.root, author), NS_SELF, FOLLOWERS))
    return stored if isinstance(stored, list) else []


def ignores_majority(store: Store, author: NodeKey) -> bool:
    """Return whether a node has workers, and has not said that they follow a majority."""
    followers = published_followers(store, author)
    return any(process not in followers for process in published_workers(store, author))


def workers_published_ms(store: Store, author: NodeKey) -> int:
    """Return when a node last published its workers or their posts; 0 if never."""
    profile = profile_id(store.root, author)
    cells = (store.register(profile, NS_SELF, name) for name in (WORKERS, POSTS))
    return max(milliseconds(it.hlc) if it is not None else 0 for it in cells)


class MemberRef(TypedDict):
    """A reference to a member in a result: its public key and name."""

    node_id: str
    name: str
