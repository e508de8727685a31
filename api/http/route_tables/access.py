"""Declares the routes for ACLs, access control and quotas."""

from typing import Final

from api.http.access.needs import ALTER_CLUSTER, ALTER_CONFIGS, DESCRIBE_CLUSTER, DESCRIBE_CONFIGS, unreported
from api.http.cluster import access_control, acls, quotas
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import Route, SecondCopy

AN_ACL: Final = {
    "resource_type": "TOPIC",
    "resource_name": "orders",
    "pattern_type": "LITERAL",
    "principal": "User:alice",
    "host": "*",
    "operation": "WRITE",
    "permission": "ALLOW",
}


def routes() -> list[Route]:
    return [*_acls(), *_access_control(), *_quotas()]


def _acls() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/acls",
            acls.list_acls,
            needs=DESCRIBE_CLUSTER,
            name="getKafkaAcls",
            summary="List the ACLs, or those that a filter finds.",
            about="Types, operation and permission may be `ANY`, the pattern type also `MATCH`.",
            query=acls.AclQuery,
            answers={200: acls.AclDataList},
        ),
        Route(
            "POST",
            CLUSTER + "/acls",
            acls.post_acl,
            needs=ALTER_CLUSTER,
            name="createKafkaAcls",
            second_copy=SecondCopy.HARMLESS,
            summary="Create an ACL.",
            body=acls.NewAcl,
            example=AN_ACL,
            answers={201: None},
            answer_headers={"Location": "The address of a list that has only this ACL."},
        ),
        Route(
            "DELETE",
            CLUSTER + "/acls",
            acls.delete_acls,
            needs=ALTER_CLUSTER,
            name="deleteKafkaAcls",
            second_copy=SecondCopy.HARMLESS,
            summary="Delete the ACLs that a filter finds; the answer lists them.",
            query=acls.AclDeletionQuery,
            example={"resource_type": "TOPIC", "pattern_type": "LITERAL", "operation": "ANY", "permission": "ANY"},
            answers={200: acls.AclDataList},
        ),
        Route(
            "POST",
            CLUSTER + "/acls:batch",
            acls.post_acls,
            needs=ALTER_CLUSTER,
            name="batchCreateKafkaAcls",
            second_copy=SecondCopy.HARMLESS,
            summary="Create several ACLs, up to 10,000.",
            about="They are stored 1,000 at a time: after an error, send them again.",
            body=acls.NewAcls,
            example={"data": [AN_ACL, AN_ACL | {"operation": "READ"}]},
            answers={201: None},
        ),
        Route(
            "GET",
            CLUSTER + "/acls:check",
            acls.check_right,
            needs=DESCRIBE_CLUSTER,
            name="checkKafkaAcls",
            summary="Check whether the ACLs let a user do something, and which of them decides.",
            query=acls.AclCheckQuery,
            example={"principal": "User:alice", "operation": "WRITE", "resource_name": "orders"},
            answers={200: acls.AclDecision},
        ),
    ]


def _access_control() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/access-control",
            access_control.get_access_control,
            needs=unreported(DESCRIBE_CLUSTER),
            name="getKraftAccessControl",
            summary="Show whether the nodes apply the ACLs, and what they refused lately.",
            answers={200: access_control.AccessControlData},
        ),
        Route(
            "PUT",
            CLUSTER + "/access-control",
            access_control.put_access_control,
            needs=unreported(ALTER_CLUSTER),
            name="updateKraftAccessControl",
            second_copy=SecondCopy.HARMLESS,
            summary="Switch access control on or off, or only report what would be refused.",
            about="`on` is refused if you could not switch it off again, unless `force` is true.",
            body=access_control.NewAccessControl,
            example={"control": "report"},
            answers={200: access_control.AccessControlData},
            errors={409: "you could not switch it off again: make a user an administrator first"},
        ),
    ]


def _quotas() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/quotas",
            quotas.list_quotas,
            needs=DESCRIBE_CONFIGS,
            name="listKraftQuotas",
            summary="List the quotas of users, client ids and addresses.",
            answers={200: quotas.QuotaDataList},
        ),
        Route(
            "POST",
            CLUSTER + "/quotas:alter",
            quotas.alter_quotas,
            needs=ALTER_CONFIGS,
            name="updateKraftQuotas",
            second_copy=SecondCopy.HARMLESS,
            summary="Change quotas, all or none.",
            about="Limits that the request does not name stay. `validate_only` only checks it.",
            body=quotas.AlteredQuotas,
            example={"data": [{"entity": {"user": "alice"}, "limits": {"producer_byte_rate": 1_000_000}}]},
            answers={204: None},
        ),
    ]
