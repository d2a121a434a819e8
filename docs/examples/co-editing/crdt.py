"""Runs pycrdt in worker processes, because a hostile update can crash the process that reads it.

A crash of a worker fails only its request. AnyIO, which comes with FastAPI, manages the workers. Each worker imports
your main script, so guard a call of `uvicorn.run` there with `if __name__ == '__main__':`.
"""

import anyio
import pycrdt


# Call this from a route that is not async. It raises if the worker crashes, or takes more than 30 seconds.
def run_in_worker(function, *args):
    async def run():
        with anyio.fail_after(30):
            return await anyio.to_process.run_sync(function, *args, cancellable=True)

    return anyio.from_thread.run(run)


def check(update):
    pycrdt.get_state(update)


def merge(updates):
    doc = pycrdt.Doc()
    for update in updates:
        doc.apply_update(update)
    return doc.get_update()
