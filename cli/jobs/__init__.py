"""The commands for jobs and failed work: `kraft work`, `kraft outbox`, `kraft inbox`, and those of queues' jobs."""
