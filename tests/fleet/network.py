"""TCP in virtual time, between machines that differ in distance and in who can dial them."""

from __future__ import annotations

import errno
import math
from collections import Counter, deque
from contextvars import ContextVar
from random import Random

import trio
from attrs import define, field

PORT = 7340
REGIONS = ("us", "eu", "ap")
_ROUND_TRIP_S = {("eu", "us"): 0.08, ("ap", "us"): 0.16, ("ap", "eu"): 0.25}
_LAN_ROUND_TRIP_S = 0.0005
#: The share of writes outside a LAN that TCP sends again, after a round trip and `_RESEND_S`.
_LOSS = 0.01
_RESEND_S = 0.2
#: The place of the machine whose task is running.
HERE: ContextVar[Place] = ContextVar("place")


@define(eq=False)
class Place:
    """A machine's place in the network."""

    ip: str
    #: The address from which its connections seem to come.
    seen_as: str
    region: str = ""
    is_public: bool = True
    #: What its own line adds to a round trip.
    distance_s: float = 0.0
    is_off: bool = False
    #: Only machines on the same side reach each other.
    side: int = 0
    #: Its traffic stands still until then.
    stalled_until_s: float = 0.0


@define(eq=False)
class Network:
    random: Random
    listeners: dict[str, Listener] = field(factory=dict)
    #: The dials, the connections that opened, and the bytes sent.
    counts: Counter[str] = field(factory=Counter)

    def delay_s(self, source: Place, target: Place) -> float:
        if source.is_off or target.is_off or source.side != target.side:
            return math.inf
        trip_s = _ROUND_TRIP_S.get(tuple(sorted((source.region, target.region))), 0)
        trip_s += source.distance_s + target.distance_s
        stalled_until_s = max(source.stalled_until_s, target.stalled_until_s)
        late_s = max(0, stalled_until_s - trio.current_time())
        timeout_s = trip_s + _RESEND_S
        while trip_s and self.random.random() < _LOSS:
            late_s += timeout_s
            timeout_s *= 2
        return (trip_s or _LAN_ROUND_TRIP_S) / 2 * self.random.uniform(1, 1.1) + late_s

    async def listen(self, _port, host):
        self.listeners[host] = Listener(HERE.get())
        return [self.listeners[host]]

    async def dial(self, host, _port):
        caller = HERE.get()
        self.counts["dials"] += 1
        listener = self.listeners.get(host)
        if listener is None or not listener.place.is_public:
            await trio.sleep_forever()
        await trio.sleep(2 * self.delay_s(caller, listener.place))
        if listener.is_closed:
            raise OSError(errno.ECONNREFUSED, "refused")
        near = End(self, caller)
        far = End(self, listener.place)
        near.other = far
        far.other = near
        listener.callers.send_nowait(far)
        self.counts["connections"] += 1
        return near


class Listener(trio.abc.Listener):
    """A listening socket. It is its own `socket`, as is an `End`."""

    def __init__(self, place):
        self.place = place
        self.socket = self
        self.is_closed = False
        self.callers, self._waiting = trio.open_memory_channel(math.inf)

    def getsockname(self):
        return self.place.ip, PORT

    async def accept(self):
        return await self._waiting.receive()

    async def aclose(self):
        self.close()

    def close(self):
        self.is_closed = True


class End(trio.abc.Stream):
    """One end of a connection. Bytes arrive in order, so a lost segment holds up later ones."""

    def __init__(self, network, place):
        self.network = network
        self.place = place
        self.socket = self
        self.other = None
        #: What is on its way here, with the time of arrival. Empty bytes end the stream.
        self._arriving = deque()
        self._last_arrival_s = 0.0
        self._wait = trio.CancelScope()
        self._is_closed = False

    def setsockopt(self, *_):
        pass

    def getpeername(self):
        return self.other.place.seen_as, 40_000

    async def wait_send_all_might_not_block(self):
        await trio.lowlevel.checkpoint()

    async def send_all(self, data):
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._is_closed:
            raise trio.ClosedResourceError
        if data:
            self.network.counts["bytes"] += len(data)
            self.other._carry(bytes(data))

    def _carry(self, data):
        arrival_s = trio.current_time() + self.network.delay_s(self.other.place, self.place)
        self._last_arrival_s = max(self._last_arrival_s, arrival_s)
        self._arriving.append((self._last_arrival_s, data))
        if len(self._arriving) == 1:
            self._wait.deadline = self._last_arrival_s

    async def receive_some(self, max_bytes=65_536):
        while not self._is_closed:
            next_s = self._arriving[0][0] if self._arriving else math.inf
            with trio.CancelScope(deadline=next_s) as self._wait:
                await trio.sleep_forever()
            if self._arriving:
                arrival_s, data = self._arriving.popleft()
                if not data or len(data) > max_bytes:
                    self._arriving.appendleft((arrival_s, data[max_bytes:]))
                return data[:max_bytes]
        raise trio.ClosedResourceError

    async def aclose(self):
        if not self._is_closed:
            self._is_closed = True
            self.other._carry(b"")
            self._wait.cancel()
