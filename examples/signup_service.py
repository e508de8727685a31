"""A web service that answers at once, and leaves the slow work to a queue.

uvicorn signup_service:app
kraft work signups -g mailers -j 8 --call signup_service:send_welcome
curl localhost:8000/signups -H 'Content-Type: application/json' -d '{"address":"alice@example.com"}'
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException, Request
from pydantic import BaseModel

from kraft_log import AsyncClient, Job, OutcomeUnknown, Reject, Unavailable


class Signup(BaseModel):
    address: str


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[dict[str, AsyncClient]]:
    async with AsyncClient() as kraft:
        await kraft.create_topic("signups", exist_ok=True)
        yield {"kraft": kraft}


app = FastAPI(lifespan=lifespan)


@app.post("/signups", status_code=202)
async def sign_up(signup: Signup, request: Request) -> dict[str, int]:
    """Once this has answered, the job is on disk, and survives the end of this process."""
    kraft: AsyncClient = request.state.kraft
    try:
        receipt = await kraft.send("signups", signup, key=signup.address)
    except (Unavailable, OutcomeUnknown):
        raise HTTPException(503, "please try again") from None
    return {"job": receipt.offset}


async def send_welcome(job: Job) -> None:
    """A job runs at least once. Any exception except `Reject` has it run again later."""
    signup = job.json(Signup)
    if "@" not in signup.address:
        raise Reject(f"{signup.address!r} is no address")
    print(f"Welcome, {signup.address}!")
