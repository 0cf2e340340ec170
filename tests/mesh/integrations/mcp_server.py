"""An MCP server that writes each call to the file which its argument names."""

import sys
from pathlib import Path

from mcp.server import MCPServer

server = MCPServer("shop")


@server.tool()
def look_up(order: int) -> str:
    with Path(sys.argv[1]).open("a") as ledger:
        print(order, file=ledger)
    if order == 18:
        raise LookupError("no such order")
    return f"order {order} is paid"


if __name__ == "__main__":
    server.run()
