"""Encodes users and roles for a backup.

A backup does not let its reader log in. It contains only hashes of the passwords, and a digest of the secret that signs
tokens. Each restored cluster derives its own secret from that digest.
"""

from __future__ import annotations

import msgpack

from paxoskv.internal.msgpack_encoder import pack
from paxoskv.kv.permissions import COPY, NEWER_ACTIONS, SET_USER, Permissions, check_held, features_of

_FILE = b"backup"


def packed(rights: Permissions) -> bytes:
    """Return users and roles for a file."""
    return pack(list(rights.inherited(_FILE).held()))


def features(rights: Permissions) -> frozenset[str]:
    """Return the features that a version needs for these users. Without them it would lock users out."""
    needed = [features_of((SET_USER, name, user.verifier, b"")) for name, user in rights.users.items()]
    return frozenset({NEWER_ACTIONS[COPY]} if rights.copiers else ()).union(*needed)


def unpacked(data: object) -> Permissions:
    """Decode the result of `packed`. None means that there are no users or roles. Raises: ValueError."""
    rights = Permissions()
    if data is not None:
        try:
            items = msgpack.unpackb(data, use_list=False, max_ext_len=0)
            check_held(items)
            rights.take(items)
        except (ValueError, TypeError, msgpack.UnpackException) as error:
            raise ValueError(f"users and roles are invalid: {error}") from None
        rights.taken()
    return rights
