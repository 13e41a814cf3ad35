"""Classes that have the interface and the meaning of another library's.

`redis` has the lock of redis-py, and `redis_key` writes its keys.
"""
