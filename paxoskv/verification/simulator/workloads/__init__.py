"""The simulated programs and operators that use a cluster.

Where to start reading: `client` (a program with the production client), its `calls` and its `watches`.

- Other clients: `duplicating_client` (sends duplicates), `sessionless_clients` (as etcd's clients), `restricted_users`
  (with limited rights).
- Operators: `member_replacement`, `rolling_deploys` (of embedded replicas).
"""
