"""Rewrites the cron lines of other schedulers in Debian's form, and warns of lines that are often misread (pure).

A schedule stores the rewritten line, so nodes and commands of every release can read it. `timing.py` refuses the lines
that are invalid.
"""

import re
from typing import Final, NamedTuple

CRON_CHARACTERS_MAX: Final = 500
_NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * SUN",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_RANGE: Final = re.compile(r"(\w+)-(\w+)(?:/([1-9]\d*))?", re.ASCII)
_WEEKS_OF_A_MONTH: Final = {"1-7": 1, "8-14": 2, "15-21": 3, "22-28": 4, "29-31": 5}


class _Field(NamedTuple):
    values: range
    period: str
    """The time after which the field's values begin again."""
    unit_s: int
    names: tuple[str, ...] = ()

    def position_of(self, text: str) -> int | None:
        """Return the position of a number or name among the field's values, or None if it is neither."""
        if text.upper() in self.names:
            return self.names.index(text.upper())
        if self is _WEEKDAY and text == "7":  # Sunday has two numbers
            return 0
        return self.values.index(int(text)) if text.isdecimal() and int(text) in self.values else None


_MONTH_NAMES: Final = ("JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
_DAY: Final = _Field(range(1, 32), "month", 86_400)
_WEEKDAY: Final = _Field(range(7), "week", 86_400, ("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"))
FIELDS: Final = (
    _Field(range(60), "hour", 60),
    _Field(range(24), "day", 3_600),
    _DAY,
    _Field(range(1, 13), "year", 365 * 86_400 // 12, _MONTH_NAMES),
    _WEEKDAY,
)


def standard_line(line: str) -> str:
    """Return the line without a nickname such as `@daily`, and without ranges that wrap around, such as `22-2`.

    Every other line comes back unchanged, because a schedule keeps its next time only if its line stays the same.
    """
    if len(line) > CRON_CHARACTERS_MAX:
        return line
    texts = line.split()
    if len(texts) != len(FIELDS):
        return _NICKNAMES.get(line.strip().lower(), line)
    rewritten = [
        ",".join(_unwrap(term, field) for term in text.split(",")) for text, field in zip(texts, FIELDS, strict=True)
    ]
    return line if rewritten == texts else " ".join(rewritten)


def _unwrap(term: str, field: _Field) -> str:
    """Return a range that wraps around as its two parts, or as a list if it has a step. Other terms stay."""
    if (match := _RANGE.fullmatch(term)) is None or (field is _WEEKDAY and match[2] == "7"):
        return term
    first = field.position_of(match[1])
    last = field.position_of(match[2])
    if first is None or last is None or first <= last:
        return term
    labels = field.names or tuple(map(str, field.values))
    parts = labels[first:], labels[: last + 1]
    if match[3] is None:
        return ",".join(part[0] if len(part) == 1 else f"{part[0]}-{part[-1]}" for part in parts)
    # A step across the end of a month has no single meaning, because months differ in length. It stays invalid.
    return term if field is _DAY else ",".join((parts[0] + parts[1])[:: int(match[3])])


def warnings_for(line: str, *, names_options: bool = True) -> list[str]:
    """Return a sentence for each part of a valid line that probably does not mean what its author wants.

    Without `names_options`, the sentences name no field of the API and no option of the command, and so suit a form.
    """
    warnings = []
    texts = line.split()
    for text, field in zip(texts, FIELDS, strict=True):
        for term in text.split(","):
            step = term.partition("/")[2]
            if step.isdecimal() and int(step) > len(field.values):
                seconds = int(step) * field.unit_s
                advice = f"schedule the record every {seconds}s instead"
                if names_options:
                    advice = f"write every_s={seconds} (--every {seconds}s)"
                warnings.append(
                    f"{term} in the cron line {line!r} matches once in every {field.period}, because a step begins "
                    f"again in each {field.period}. For such an interval, {advice}."
                )
    minute, hour, day, month, weekday = texts
    if not day.startswith("*") and not weekday.startswith("*"):
        if day in _WEEKS_OF_A_MONTH and _WEEKDAY.position_of(weekday) is not None:
            both = f"{minute} {hour} * {month} {weekday}#{_WEEKS_OF_A_MONTH[day]}"
            advice = f"If both must match, as in Celery, write {both!r}."
        else:
            advice = "If both must match, as in Celery, write * for one of them, and let the job check the date."
        warnings.append(
            f"The cron line {line!r} fires on day {day} of the month, and also on every {weekday}. {advice}"
        )
    return warnings
