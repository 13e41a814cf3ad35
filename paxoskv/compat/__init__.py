"""Classes that have the interface and the meaning of another library's.

`redis` has the lock of redis-py. `redis_key` writes its keys, `redis_arguments` checks what it is given, and
`redis_local` keeps the token of each task.
"""
