"""Decides when a node makes room for another one, because a deploy has replaced the workers that it was started for."""

from __future__ import annotations

from collections.abc import Collection, Set

from paxoskv.embedded.control import Generation
from paxoskv.kv.validation import PREVIOUS_FEATURES, PREVIOUS_VERSION
from paxoskv.version import major_and_minor


def successor(own: Collection[Generation], present: Collection[Generation | None]) -> Generation | None:
    """Return the oldest generation that may start a node in place of this one, or None while this one has a worker.

    own: that of the node, and that of the worker that has started it. They differ if the package was replaced under a
    running worker. Such a worker would only start the same node again.
    present: those of the connected workers. None is a worker that has not introduced itself yet.
    """
    known = [generation for generation in present if generation is not None]
    if len(known) < len(present) or any(generation in own for generation in known):
        return None
    return min(known, key=lambda generation: major_and_minor(generation.build), default=None)


def is_downgrade(running: str, following: str) -> bool:
    """Return whether the second build belongs to an earlier release. "" is a build that does not tell its version."""
    return major_and_minor(following) < major_and_minor(running)


def can_read(build: str, features: Set[str]) -> bool:
    """Return whether an earlier build can take over a directory whose log requires these features."""
    return features <= PREVIOUS_FEATURES and not is_downgrade(PREVIOUS_VERSION, build)
