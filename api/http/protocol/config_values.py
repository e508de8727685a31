"""Converts the JSON value of a setting to text. A client may send a string, a number or a boolean."""

from __future__ import annotations

from typing import Final

from api.http.protocol.errors import bad_request

MAX_VALUE_CHARACTERS: Final = 4096
"""The longest value of a setting that the metadata log accepts."""

ConfigText = str | int | float | bool | None
"""The JSON types that a client may send as the value of a setting.

`float` is included only so that a refusal of the value can name the field.
"""


def config_text(field: str, value: ConfigText) -> str | None:
    """Return a setting's value as text, such as `true` for True. None, which stands for the default, stays None.

    Raises ApiError (400) if the text is too long. `field` names the value in that error's message.
    """
    if value is None:
        return None
    if isinstance(value, bool):
        return "true" if value else "false"
    text = str(value)
    if len(text) > MAX_VALUE_CHARACTERS:
        raise bad_request(f"{field} has {len(text)} characters: at most {MAX_VALUE_CHARACTERS} are allowed")
    return text
