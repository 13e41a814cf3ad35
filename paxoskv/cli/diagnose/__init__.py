"""Commands that show how a cluster is doing: `status`, `doctor`, `top` and `sysdump`.

`status_queries` asks the nodes.
"""
