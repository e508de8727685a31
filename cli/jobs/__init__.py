"""The parts of `kraft work` that run jobs in other processes, and `kraft group retry`. The worker is `kraft_log`'s."""
