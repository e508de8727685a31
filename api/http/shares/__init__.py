"""Share groups over HTTP: queues whose workers acquire records, and acknowledge them with receipts."""
