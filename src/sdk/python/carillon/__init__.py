"""The Python client for Carillon: publish, subscribe, track presence and sign tokens.

`Client` is the blocking client, and `carillon.aio.AsyncClient` is the asyncio client. All durations are in seconds. See
docs/guides/python.md.

niquests installs `urllib3-future` in place of urllib3. `Client` and `write_stream` then raise RuntimeError, with a
command that keeps both packages.
"""

from ._blocking import Client, Presence, Subscription, Watcher
from ._queue import PublishQueue
from ._stream_writer import StreamWriter
from ._token_route import Grant, TokenRoute
from ._tokens import sign_token
from ._types import (
    CarillonError,
    Change,
    Gap,
    History,
    Message,
    Occupancy,
    OccupancyEvent,
    PartialBatchError,
    Published,
    Purged,
    RefusedError,
    Revoked,
    StreamError,
    UnknownOutcomeError,
    UnreachableError,
)

__version__ = '1.0.0'

__all__ = [
    'CarillonError',
    'Change',
    'Client',
    'Gap',
    'Grant',
    'History',
    'Message',
    'Occupancy',
    'OccupancyEvent',
    'PartialBatchError',
    'Presence',
    'PublishQueue',
    'Published',
    'Purged',
    'RefusedError',
    'Revoked',
    'StreamError',
    'StreamWriter',
    'Subscription',
    'TokenRoute',
    'UnknownOutcomeError',
    'UnreachableError',
    'Watcher',
    'sign_token',
]
