"""Who is calling, and the record of what they did: `logins` with its `guess_throttle`, and `audit`."""
