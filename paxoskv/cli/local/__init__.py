"""Clusters on this machine: directories, processes and signals behind `paxoskv cluster`.

    DIR/cluster.json     the options that the cluster was created with
    DIR/nodeN.toml       configuration of node N, written once; the user may edit it
    DIR/nodeN            data directory of node N
    DIR/nodeN.log        its output, with the previous run's in nodeN.log.1

A node is bootstrapped only once. `up` creates all journals before any node runs, and records that in cluster.json.
After that, a node without its directory refuses to start, because its promises are lost (P3).

Process state is never stored. A node is running if its directory is locked, and the lock names its process. So a
reused process ID is never signalled, and every command works from any terminal.

Where to start reading: `directory_layout` (files and certificates), `create_and_preflight` (creating a cluster),
`processes`, `foreground` (until Ctrl-C), `members` (membership changes). Clients read cluster.json too, so
`paxoskv.client_config.choices` describes it.
"""
