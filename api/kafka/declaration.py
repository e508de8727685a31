"""`@kafka_api` declares, at a handler, what a connection must know to serve the handler's API."""

from collections.abc import Callable

from api.kafka.lists.list_rule import NO_LISTS, Handler, ListRule
from api.kafka.order.request_scope import ScopeOf, all_topics
from api.kafka.order.served_api import Access, ServedApi
from api.kafka.rights.guard import guarded
from api.kafka.rights.needs import Needs


def kafka_api(
    *,
    needs: Needs,
    reads: ScopeOf | None = None,
    appends: ScopeOf | None = None,
    changes: ScopeOf | None = None,
    lists: ListRule = NO_LISTS,
    one_at_a_time: bool = False,
) -> Callable[[Handler], ServedApi]:
    """Return a decorator that turns a handler into a `ServedApi`, which is the only thing that `registry.py` serves.

    - `needs` checks the client's permissions before the handler runs (`rights/needs.py`).
    - `reads`, `appends` or `changes` computes the scope of a request, and says how the request uses that state
      (`order/request_order.py`). An API has none of them if it need not be ordered with other requests.
    - `lists` says whether a request with long lists is handled whole, divided into parts, or refused (`lists/`). Every
      API whose requests have a list must give a rule.
    - `one_at_a_time` is for an API in which a short request can get a large response. While such a response is pending,
      the connection handles no other request of the API.
    """
    uses = {Access.READS: reads, Access.APPENDS: appends, Access.CHANGES: changes}
    given = [(access, scope) for access, scope in uses.items() if scope is not None]
    assert len(given) <= 1, "give only one of reads, appends and changes"
    access, scope = given[0] if given else (None, all_topics)
    return lambda handle: ServedApi(guarded(handle, needs), needs, access, scope, lists, one_at_a_time)
