"""Serves the calls with which a node takes part in the atomic batches of all nodes.

Every node serves them from its start, so this module imports the rest of the package only when a call needs it.
"""

from functools import partial

from api.http.atomic.calls import CommitConsumed, OffsetsRefusal
from api.http.consumers.instances import Instances
from api.http.routing.context import Context
from broker.appends.transaction_calls import AppendInTransaction, AwaitStable, append_in_transaction, await_stable


def serve_calls(context: Context, instances: Instances) -> None:
    """Register the calls that atomic batches send to this node as a partition's leader or a group's coordinator."""
    serve = context.node.calls.incoming.serve
    serve(AppendInTransaction, partial(append_in_transaction, context.node, context.in_flight))
    serve(AwaitStable, partial(await_stable, context.node))
    serve(CommitConsumed, partial(_commit_consumed, context, instances))


async def _commit_consumed(context: Context, instances: Instances, asked: CommitConsumed) -> OffsetsRefusal | None:
    from api.http.atomic.offsets import commit_consumed  # noqa: PLC0415 - see the module's docstring

    return await commit_consumed(context, instances, asked)
