"""Assignments that a coordinator computes: the subscriptions of members, and the assignors."""
