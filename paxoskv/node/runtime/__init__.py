"""What a node needs from the event loop and the operating system.

- The event loop: `supervisor` (tasks), `watchdog` (stalls).
- The host: `host` (clock and descriptors), `memory` and `cgroups` (its limits), `ports`, `admission` (memory for
  connections), `credentials` (certificates), `logs`, `exits` (exit codes).
"""
