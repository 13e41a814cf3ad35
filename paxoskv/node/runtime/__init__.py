"""What a node needs from the event loop and the operating system.

- The event loop: `supervisor` (tasks), `loop_lag` (stalls), `recent_events` (counts for the last 15 minutes).
- The host: `clock_and_file_limits`, `memory` and `cgroups` (its limits), `ports`,
  `tls_memory_admission` (memory for connections), `tls_shedding` (closing them if it runs out), `certificate_reload`,
  `tls_revalidation` (closing them when a certificate expires), `logs`, `exits` (exit codes).
"""
