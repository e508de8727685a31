"""What queues keep from retention: the records that they need (S37), and the deletion of their finished jobs (Q10)."""
