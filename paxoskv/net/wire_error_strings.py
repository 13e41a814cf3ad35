"""The words in a refusal by which another process decides what to do.

They are part of the protocol, and must never change. Released nodes and clients search for them, and quarantine files
contain them. A code cannot replace them, because a released node accepts no refusal with a further field.
"""

# A peer's refusal of a hello. The first two also mark a quarantined directory as obsolete.
REMOVED = "was removed from the cluster"
OTHER_INCARNATION = "in another incarnation"
COPY = "is a copy of"
OTHER_CLUSTER = "this is cluster"
"""Begins the refusal. The id of the cluster and a comma follow."""
SAME_NUMBER = "both ends call themselves"
"""Begins the refusal."""

# A member's answer to a newcomer
NO_MEMBER = "no member has"
"""Begins the refusal if the cluster has no place for the node."""
WRONG_LENGTH = "expected an array of"
"""Begins the refusal of a request with more fields than the member knows."""
OTHER_TOKEN = "its cluster has another cluster_token: correct members or cluster_token"
SAME_TOKEN = "this replica is added, and its cluster_token is accepted"

# A node's answer to a client
UNKNOWN_REQUEST = "unknown request kind"
