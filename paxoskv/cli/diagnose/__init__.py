"""Commands that show how a cluster is doing: `status`, `doctor`, `top`, `clients` and `sysdump`.

`status_queries` asks the nodes.
"""
