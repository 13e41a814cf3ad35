"""The simulated programs and operators that use a cluster.

Where to start reading: `client` (a program with the production client), its `calls` and its `watches`.

- Other clients: `rude` (sends duplicates), `sessionless` (as etcd's clients), `users` (with limited rights).
- Operators: `replacement` (of members), `deploys` (of embedded replicas).
"""
