"""Text output for tenants and locks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from cli.output.policy import usd
from cli.output.render import one_line, table
from mesh.core.report_texts import counted

if TYPE_CHECKING:
    from mesh.features.reporting.handlers import Report
    from mesh.features.reporting.progress.tenant_rows import NotableTenant, TenantsRow


def role_lines(item: Mapping[str, Any]) -> list[str]:
    """Return the lines of `mesh show` on a handler, a tenant, a lock, or a swarm's tenants."""
    names = (name for name in ("handler", "tenant", "lock") if name in item)
    lines = [f"  {name:<9} {one_line(item[name])}" for name in names]
    if tenants := item.get("tenants"):
        lines.append(f"  tenants   {tenants['count']:,}{_limit(tenants['running_max'])}")
    return lines


def _limit(running_max: int | None) -> str:
    return "" if running_max is None else f", each with at most {running_max:,} running"


def tenant_lines(report: Report) -> list[str]:
    """Return a report's lines on the swarms with tenants; for a waiting tenant, why it waits."""
    tenant = report.get("tenant")
    if tenant and tenant["wait"]:
        return ["", f"this tenant starts no further task: {tenant['wait']['message']}"]
    return [line for row in report.get("tenants", ()) for line in ("", *_row_lines(row))]


def _row_lines(row: TenantsRow) -> list[str]:
    counts = [counted(row["count"], "tenant"), f"{row['active']:,} with open tasks"]
    if row["at_budget"]:
        counts.append(f"{row['at_budget']:,} at their budget")
    if row["failing"]:
        counts.append(f"{row['failing']:,} failing")
    cells = [
        (it["title"], f"{it['open']:,}", f"{it['running']:,}", usd(it["cost_usd"]), _state(it))
        for it in row["notable"]
    ]
    named = table(cells, ("TENANT", "OPEN", "RUNNING", "COST", "STATE")).splitlines()
    return [f"{one_line(row['path'])}: {', '.join(counts)}", *(f"  {line}" for line in named)]


def _state(tenant: NotableTenant) -> str:
    if tenant["is_failing"]:
        return "its tasks keep failing"
    return tenant["wait"]["message"] if tenant["wait"] else "-"
