"""Work that no request waits for: the owner of tasks, and the pauses between attempts. All higher packages use them."""
