"""Lists the clients of this node for the web page, as `paxoskv clients list` does for all nodes.

The page's login is no login for the client port, so this node cannot ask the others in the visitor's name.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from msgspec.structs import asdict

from paxoskv.diagnosis.clients import usages
from paxoskv.net.client_reports import ClientReport
from paxoskv.node.api import NodeApi
from paxoskv.node.request_types import Caller, result_of
from paxoskv.web.entry_encoding import name

COUNT_S = 1.0
"""How long the requests are counted. The visitor waits that long for the list."""


async def busiest_clients(node: NodeApi, caller: Caller) -> dict[str, Any]:
    """Count requests for a moment, and describe the clients, the busiest first. Raises: Refusal."""
    report: ClientReport = await result_of(partial(node.admin.list_clients, caller, COUNT_S))
    clients = [asdict(one) | {"key": name(one.key)} for one in usages({node.config.node: report})]
    return {"clients": clients, "is_complete": report.is_complete}
