"""A swarm with `when_apart=share`, and perhaps `share_by=region`, for `regional_work`'s agents."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from attrs import define, field

from capability.ids import CLASS_SHARED, WorknodeId, worknode_id
from capability.ops import NS_PLAIN, NS_SELF
from mesh.core.writes import Create, SetRegister
from mesh.engine.absences import Absences, Contacts
from mesh.worknode.backlog.task import BY_REGION, SHARE, SHARE_BY, WHEN_APART
from mesh.worknode.syntax.text import from_json, id_text
from mesh.worknode.system.folders import folder_named, folder_writes
from mesh.worknode.system.node_profile import (
    FOLDER,
    NO_SESSION,
    POSTS,
    WORKERS,
    Post,
    profile_id,
)
from simulations.checkers.starts import KeptInRegion, PaidOnce
from simulations.strike import SECOND_US

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

_KEY: Final = b"shared"


@define(eq=False)
class SharedSwarm:
    """Does what each node does beside the rule: it publishes its worker, and keeps its notes."""

    world: World
    is_by_region: bool = False
    checker: PaidOnce = field(init=False)
    regions: KeptInRegion = field(init=False)
    #: By host: its notes, and the run of its process that has them in memory.
    _contacts: dict[int, tuple[Contacts, object]] = field(factory=dict)

    def __attrs_post_init__(self) -> None:
        self.checker = PaidOnce(self.world)
        self.regions = KeptInRegion(self.world)

    def start(self) -> None:
        self.world.watch.add(self.checker)
        founder = self.world.hosts[0]
        creation = Create(founder.running.replica.store.root, "swarm", shared_key=_KEY)
        setting = SetRegister(self.id_on(founder), NS_PLAIN, WHEN_APART, SHARE)
        self.world.submit(founder, creation, setting)
        if self.is_by_region:
            self.world.watch.add(self.regions)
            by_region = SetRegister(self.id_on(founder), NS_PLAIN, SHARE_BY, BY_REGION)
            self.world.submit(founder, by_region)
        for host in self.world.hosts:
            self.publish(host, has_worker=True)
        self._observe_all()

    @staticmethod
    def id_on(host: Host) -> WorknodeId:
        return worknode_id(host.running.replica.store.root, CLASS_SHARED, _KEY)

    def publish(self, host: Host, *, has_worker: bool) -> None:
        """Give a host a share, or have it give that back."""
        store = host.running.replica.store
        profile = profile_id(store, host.signer.public)
        writes = folder_writes(store, FOLDER)
        if not store.exists(profile):
            writes.append(Create(folder_named(store, FOLDER), "agent", nonce=NO_SESSION))
        workers = from_json({"worker": id_text(store.root)}) if has_worker else None
        if self.is_by_region:
            post = Post("worker", store.root, host.region, None)
            writes.append(SetRegister(profile, NS_SELF, POSTS, from_json([post.row()])))
        self.world.submit(host, *writes, SetRegister(profile, NS_SELF, WORKERS, workers))

    def begin(self, host: Host, task: WorknodeId, region: str) -> None:
        """Record that an agent on *host* starts a task of *region*."""
        self.checker.begin(host, task)
        if self.is_by_region:
            self.regions.begin(host, task, region)

    def absences(self, host: Host) -> Absences:
        contacts, run = self._contacts.get(host.number, (Contacts(), None))
        if run is not host.running:
            contacts = Contacts(contacts.by_member)
            self._contacts[host.number] = contacts, host.running
        running = host.running
        unlisted = running.reconcile.catch_ups.unlisted(host.now.mono_ms)
        return contacts.observe(running.replica, running.machines.beats, host.now, None, unlisted)

    def _observe_all(self) -> None:
        for host in self.world.up:
            if not host.is_paused:
                self.absences(host)
        self.world.after(SECOND_US, self._observe_all)
