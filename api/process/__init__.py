"""What a node needs as a process: its identity and certificates, its service manager, and its messages at an exit."""
