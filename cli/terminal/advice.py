"""What several commands say to a user who has guessed their arguments."""

from typing import Final

START: Final = "To start the cluster, run: kraft up. For one node: kraft up --node 1"
STOP: Final = "To stop the cluster, run: kraft down. For one node: kraft down --node 1"
SETTING: Final = "To change a setting, write -c before it: -c KEY=VALUE"
