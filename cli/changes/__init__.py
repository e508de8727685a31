"""Changes that several commands make: of settings, offsets and voters, and deletions. `questions.py` asks first."""
