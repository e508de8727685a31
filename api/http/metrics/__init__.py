"""The node's metrics for Prometheus, and the routes for the traffic rates of the last hour."""
