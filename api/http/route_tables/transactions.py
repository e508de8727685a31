"""Declares the routes with which operators manage transactions."""

from typing import Final

from api.http.access.needs import ALTER_CLUSTER, DESCRIBE_CLUSTER, Need, Place
from api.http.routing.path_templates import CLUSTER, PARTITION
from api.http.routing.route import Route, SecondCopy
from api.http.transactions import hanging_transactions, transactional_ids
from metadata.access.acls import Operation, ResourceType

TRANSACTION: Final = CLUSTER + "/transactions/{transactional_id}"


def routes() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/transactions",
            transactional_ids.list_transactions,
            needs=(Need(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, Place.ANSWER),),
            name="listKraftTransactions",
            summary="List transactional ids with their states, in pages.",
            query=transactional_ids.TransactionQuery,
            answers={200: transactional_ids.TransactionDataList},
        ),
        Route(
            "GET",
            TRANSACTION,
            transactional_ids.get_transaction,
            needs=(Need(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID),),
            name="getKraftTransaction",
            summary="Show a transactional id with the partitions of its transaction.",
            answers={200: transactional_ids.TransactionData},
        ),
        Route(
            "POST",
            TRANSACTION + "/abort",
            transactional_ids.abort_transaction,
            needs=(Need(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, or_on_cluster=Operation.ALTER),),
            name="abortKraftTransaction",
            second_copy=SecondCopy.ACTS_AGAIN,
            summary="Abort the ongoing transaction, as its timeout would.",
            about="The state `PrepareAbort` means that the abort is decided, but some markers are not yet written.",
            answers={200: transactional_ids.TransactionData},
            errors={409: "The transaction is committed, or none has begun."},
        ),
        Route(
            "GET",
            CLUSTER + "/hanging-transactions",
            hanging_transactions.list_hanging,
            needs=DESCRIBE_CLUSTER,
            name="listKraftHangingTransactions",
            summary="List the transactions that do not end by themselves, with advice for each.",
            about="Brokers check every 5 s, and report a transaction that has been hanging for 30 s.",
            answers={200: hanging_transactions.HangingTransactionDataList},
        ),
        Route(
            "POST",
            PARTITION + "/hanging-transactions:abort",
            hanging_transactions.abort_orphan,
            needs=ALTER_CLUSTER,
            name="abortKraftHangingTransaction",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Abort a transaction in one partition, if no coordinator knows the transaction.",
            about="Answers 503 while any coordinator is unreachable, because it may have committed the transaction.",
            body=hanging_transactions.OrphanToAbort,
            example={"producer_id": 7},
            answers={200: hanging_transactions.AbortedOrphanData},
            errors={409: "A coordinator has the transaction, or its producer still writes."},
        ),
    ]
