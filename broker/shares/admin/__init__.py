"""What operators see of a leader's queues, and their actions on jobs and dead letters."""
