"""Implements `job_state` and `cancel_job` for both clients. The node finds the job, so each is one request."""

from typing import Literal, TypeVar

from kraft_log.core.queues.ref_texts import parse_ref
from kraft_log.core.requests.session import CALLS, Session
from kraft_log.records import CancelOutcome, JobStatus

State = TypeVar("State", bound=str)


def shown_state(state: State, *, is_cancelled: bool) -> State | Literal["cancelled"]:
    """Return a job's state as users see it. The routes call a cancelled job `finished`, and set `is_cancelled`."""
    return "cancelled" if is_cancelled and state == "finished" else state


async def job_state(session: Session, group: str, ref: str) -> JobStatus:
    parse_ref(ref)
    found = await session.ask(CALLS.get_share_group_job_state(group, ref=ref))
    state = shown_state(found["state"], is_cancelled=found["is_cancelled"])
    return JobStatus(state, found["delivery_count"], found["reason"], found["is_cancelled"], found["note"])


async def cancel_job(session: Session, group: str, ref: str) -> CancelOutcome:
    parse_ref(ref)
    return (await session.ask(CALLS.cancel_share_group_ref(group, {"ref": ref})))["result"]
