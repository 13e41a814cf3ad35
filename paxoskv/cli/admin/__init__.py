"""Commands on nodes and members: `node`, `cluster`, `member`, `transfer_leadership`, `limit` and `upgrade`."""
