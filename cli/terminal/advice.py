"""What several commands say to a user who has guessed how to start or stop nodes."""

from typing import Final

START: Final = "To start the cluster, run: kraft up. For one node: kraft up --node 1"
STOP: Final = "To stop the cluster, run: kraft down. For one node: kraft down --node 1"
START_AND_STOP: Final = {"start": START, "up": START, "stop": STOP, "down": STOP}
