"""The parameters with which a stream becomes a search."""

from collections.abc import Callable

from api.http.protocol.errors import bad_request
from api.http.protocol.fields import TimestampField
from api.http.reads.isolation import IsolationQuery
from broker.fetches.time_spans import TimeRange
from broker.search.expressions import CriterionError
from broker.search.record_filter import Criteria, RecordFilter
from wire.records import Record


class SearchQuery(IsolationQuery):
    contains: bytes | None = None
    """Return only records that have this text in their key, value or headers, even if JSON has escaped it."""
    key: bytes | None = None
    """Return only records with this key. A key that is stored as a JSON string, in quotes, matches too."""
    json: str | None = None
    """Return only records whose JSON value meets this condition.

    Examples are `customer.name:Ann`, `items[0].sku:A1` and `total>200`.
    """
    header: str | None = None
    """Return only records with a header that meets this condition, such as `trace:abc123` or `retries>3`.

    A name alone, such as `trace`, matches every record that has this header.
    """
    until: TimestampField | None = None
    """Return only records whose timestamp is before this time in ms since the epoch, and not before `timestamp`."""
    ignore_case: bool = False
    """Search without regard to upper and lower case."""

    @property
    def is_search(self) -> bool:
        return any(given is not None for given in (self.contains, self.key, self.json, self.header, self.until))


def filter_of(
    query: SearchQuery,
    decode: Callable[[Record], Record] | None = None,
    *,
    is_stored: bool = True,
    times: TimeRange | None = None,
) -> RecordFilter:
    """Return the query's `RecordFilter`, which explains the other arguments. Raises ApiError (400)."""
    criteria = Criteria(
        contains=query.contains, key=query.key, json=query.json, header=query.header, ignore_case=query.ignore_case
    )
    try:
        return RecordFilter(criteria, decode, is_stored=is_stored, times=times)
    except CriterionError as error:
        raise bad_request(str(error)) from None
