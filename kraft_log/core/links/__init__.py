"""What the client needs on a slow or long link: time limits that count silence, and transfers that fit the link."""
