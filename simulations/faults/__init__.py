"""
The fault kinds by name and group, from which `--faults` and the scenarios choose.

A guarantee is tested only against the failures that a run contains. Each kind of failure is a
`simulations.strike.Fault`, so a schedule can combine any of them.

- The network: `paths` partitions it, and `links` cuts, slows or corrupts connections.
- Machines: `processes` pauses and kills hosts, or cuts their power. `disks` fills, slows, damages
  or restores a disk, and `clocks` makes a clock drift, jump or freeze.
- Members: `members` adds one during the run, or runs one key twice. `byzantine` makes one attack
  the others.

`sampling` helps a fault draw its duration, hosts and network paths.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from simulations.faults import byzantine, clocks, disks, links, members, paths, processes
from simulations.strike import Fault

GROUPS: Final[dict[str, dict[str, Fault]]] = {
    "partitions": {
        "halves": paths.Halves(),
        "minority": paths.Minority(),
        "isolated": paths.Isolated(),
        "ring": paths.Ring(),
        "bridge": paths.Bridge(),
        "one_way": paths.OneWay(),
        "one_way_halves": paths.OneWayHalves(),
        "flapping": paths.Flapping(),
        "pair": paths.PairCut(),
        "region_loss": paths.RegionLoss(),
    },
    "network": {
        "slow_link": links.SlowLink(),
        "heavy_tail": links.HEAVY_TAIL,
        "bandwidth": links.NARROW,
        "loss": links.LOSS_RATE,
        "drop": links.DROP,
        "duplicate": links.DUPLICATE,
        "reorder": links.REORDER,
        "flip": links.FLIP,
        "truncate": links.Truncate(),
        "reset": links.Reset(),
        "half_open": links.HalfOpen(),
    },
    "disk": {
        "disk_full": disks.Full(),
        "slow_disk": disks.Slow(),
        "commit_lost": disks.COMMIT_LOST,
        "commit_kept": disks.COMMIT_KEPT,
        "torn_commit": disks.TORN_COMMIT,
        "damage": disks.Damage(),
        "snapshot": disks.Snapshot(is_damaged=False),
        "snapshot_damage": disks.Snapshot(is_damaged=True),
        "put_back": disks.RestoreBackup(),
    },
    "clocks": {
        "drift": clocks.Drift(),
        "step": clocks.Step(),
        "freeze": clocks.Freeze(),
    },
    "processes": {
        "pause": processes.Pause(),
        "kill": processes.KILL,
        "power_loss": processes.POWER_LOSS,
        "region_power_loss": processes.REGION_POWER_LOSS,
        "crash_storm": processes.CRASH_STORM,
        "restart_loop": processes.RestartLoop(),
        "churn": processes.Churn(),
        "join": members.Join(),
        "double": members.Double(),
    },
    "byzantine": dict(byzantine.ATTACK_FAULTS),
}
FAULTS: Final[dict[str, Fault]] = {
    name: fault for group in GROUPS.values() for name, fault in group.items()
}


def kinds(names: Iterable[str]) -> tuple[str, ...]:
    """
    Expand names of fault kinds and of their groups, such as `disk`, into distinct fault kinds.

    Raises:
        ValueError: A name is neither a fault kind nor a group.
    """
    found: dict[str, None] = {}
    for name in names:
        if name not in FAULTS and name not in GROUPS:
            known = ", ".join([*GROUPS, *FAULTS])
            raise ValueError(f"unknown fault kind or group {name!r}; choose from {known}")
        found.update(dict.fromkeys(GROUPS.get(name, (name,))))
    return tuple(found)


__all__ = ["FAULTS", "GROUPS", "kinds"]
