"""A FastAPI app and its Celery task, which read the address of Redis once, at start-up."""

import os

from celery import Celery
from fastapi import FastAPI

queue = Celery("app", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])
web = FastAPI()


@queue.task  # type: ignore[untyped-decorator]
def square(number: int) -> int:
    return number * number


@web.get("/")  # type: ignore[untyped-decorator]
def release() -> str:
    return os.environ["RELEASE"]


@web.get("/submit/{number}")  # type: ignore[untyped-decorator]
def submit(number: int) -> str:
    return str(square.delay(number).id)


@web.get("/result/{task_id}")  # type: ignore[untyped-decorator]
def result(task_id: str) -> int | None:
    value: int | None = queue.AsyncResult(task_id).result
    return value
