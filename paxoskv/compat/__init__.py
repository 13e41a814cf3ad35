"""Classes that have the interface and the meaning of another library's. They use only the client's public calls.

`redis` has the lock of redis-py.
"""
