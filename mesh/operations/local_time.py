"""The local time zone, used for dates and times that do not specify one."""

from __future__ import annotations

import os
import time
from datetime import datetime, timedelta, tzinfo
from pathlib import Path
from typing import Final
from zoneinfo import available_timezones

_ZONE: Final = Path("/etc/localtime")
_EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 - tzinfo works with naive values


class LocalZone(tzinfo):
    """The system's time zone, with the UTC offset that applies at each instant."""

    def utcoffset(self, dt: datetime | None) -> timedelta | None:
        if dt is None:
            return None
        moment = time.localtime(time.mktime((*dt.timetuple()[:8], -1)))
        return timedelta(seconds=moment.tm_gmtoff)

    def dst(self, dt: datetime | None) -> timedelta | None:  # noqa: ARG002 - tzinfo's signature
        return None

    def tzname(self, dt: datetime | None) -> str | None:  # noqa: ARG002 - tzinfo's signature
        return None

    def fromutc(self, dt: datetime) -> datetime:
        seconds = (dt.replace(tzinfo=None) - _EPOCH).total_seconds()
        return dt + timedelta(seconds=time.localtime(seconds).tm_gmtoff)


def zone_name() -> str:
    """Return the IANA name of the local time zone, such as `Europe/Berlin`; UTC if unknown."""
    names = (
        os.environ.get("TZ", "").removeprefix(":"),
        str(_ZONE.resolve()).partition("zoneinfo/")[2],
    )
    return next((name for name in names if name in available_timezones()), "UTC")
