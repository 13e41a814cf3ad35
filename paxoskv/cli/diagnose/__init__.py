"""Commands that show how a cluster is doing: `status`, `doctor`, `top` and `sysdump`. `surveys` asks the nodes."""
