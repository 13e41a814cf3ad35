"""Completes what the user has given with the local cluster and the saved login."""

from __future__ import annotations

from contextlib import suppress

from paxoskv.environment import choices
from paxoskv.environment.access import Access, BadEnvironment
from paxoskv.environment.saved_logins import remembered

ENDPOINTS_VARIABLE = "PAXOSKV_ENDPOINTS"

LOCAL_ENDPOINTS = "127.0.0.1:7301,127.0.0.1:7302,127.0.0.1:7303"
"""The default client addresses of `paxoskv cluster up`."""


def completed(endpoints: str | None, access: Access, how_to_name: str) -> tuple[str, Access]:
    """Return the endpoints and the credentials to use, given those from arguments and environment variables.

    how_to_name: how the user gives endpoints, for an error.
    Raises: BadEnvironment if the file of the local cluster is needed and cannot be read.
    """
    if endpoints is None:
        try:
            cluster = choices.read(choices.DEFAULT_DIRECTORY)
        except BadEnvironment as error:
            raise type(error)(f"{error}. Pass {how_to_name} to ignore this file") from None
        endpoints = LOCAL_ENDPOINTS if cluster is None else ",".join(cluster.endpoints)
    if not (access.ca or access.cert or access.key):
        access = _local_access(endpoints)._replace(user=access.user)
    return endpoints, remembered(access, endpoints)


def _local_access(endpoints: str) -> Access:
    """Return the certificates of the cluster in the default directory, if the endpoints belong to it."""
    with suppress(BadEnvironment):  # a damaged file there must not affect clients of other clusters
        cluster = choices.read(choices.DEFAULT_DIRECTORY)
        if cluster is not None and set(endpoints.split(",")) <= set(cluster.endpoints):
            return cluster.access(choices.DEFAULT_DIRECTORY)
    return Access()
