"""The results, events and errors of the blocking client and the asyncio client."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Literal


@dataclass(frozen=True)
class Published:
    """The result of a publish.

    `id` is the message's id, and `replicas` is the number of nodes that have stored the message. `duplicate` is true if
    the idempotency `key` was used before, so nothing new was stored.
    """

    id: str
    replicas: int
    duplicate: bool


@dataclass(frozen=True)
class Message:
    """A received message. `id` is also the cursor from which to resume after this message.

    `message` is a dict, or `bytes` if the message is binary. `late` is always false, because messages never arrive
    out of order. If the subscription includes several of the message's channels, `channels` lists them and `channel` is
    the first; otherwise `channels` is empty. `sender` is the verified `sub` of the publisher's token, if that token has
    the claim `sender`. An `ephemeral` message has no `message_id`, and its `id` repeats the subscription's cursor.
    """

    channel: str
    message: Any
    id: str
    late: bool
    channels: tuple[str, ...] = ()
    traceparent: str | None = None
    sender: str | None = None
    ephemeral: bool = False


@dataclass(frozen=True)
class Gap:
    """An event that tells the subscriber that messages are missing at this point of the subscription.

    `reason` is one of these:

    - `evicted`: the messages are no longer retained.
    - `purged`: purge() has removed them.
    - `unknown_cursor`: the cursor refers to nodes that this cluster does not know.
    - `log_replaced`: the cursor comes from another cluster or another JetStream stream.
    - `data_lost`: acknowledged messages may be gone. The nodes that held them crashed before the others had copied
      them, a majority restarted together or was removed, or two clusters met and one discarded its messages.
    """

    reason: str


@dataclass(frozen=True)
class Revoked:
    """The result of revoke() or lift_ban().

    `answered` names the nodes and workers that have confirmed the change. `missing` names the nodes and workers that
    have not, which receive the change when they are reachable again. `saved` names the nodes that have synced the
    change to their `--state-file`, and `unsaved` those that have no such file, or could not write it.
    """

    answered: list[str]
    missing: list[str]
    saved: list[str] = field(default_factory=list)
    unsaved: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Purged(Revoked):
    """The result of purge(), with the same fields as Revoked. The nodes in `missing` may still serve the messages."""


@dataclass(frozen=True)
class History:
    """The result of history(): the retained messages of the requested channels.

    Subscribe from `cursor` to receive all later messages, without duplicates. `gap` is set if the history is
    incomplete.
    """

    messages: list[Message]
    cursor: str
    gap: Gap | None


@dataclass(frozen=True)
class Change:
    """A change of a room's member list: the ids of the members that have joined, left, or updated their state."""

    joined: list[str]
    left: list[str]
    updated: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Occupancy:
    """The result of occupancy(): the number of subscribers of each channel, and the status of each user.

    `unknown` replaces 0 and `offline` shortly after a node has failed. `users` has the ids as they were passed.
    """

    channels: dict[str, int | Literal['unknown']]
    users: dict[str | int, Literal['online', 'offline', 'unknown']]


@dataclass(frozen=True)
class OccupancyEvent:
    """A change of occupancy. `type` is `occupied` or `vacated` for a channel, and `online` or `offline` for a user."""

    type: str
    name: str


class CarillonError(Exception):
    """Base class of the client's errors. `code` is a stable identifier that programs can rely on.

    `status` is the HTTP status if a server refused the request. `keys` are the idempotency keys of a failed publish.
    `errors` lists the refused messages of a batch, each as a dict with `index` (from 0), `code`, `message` and
    `status`. `banned` is true if the request was refused because the user is banned. `max_bytes` is the limit that a
    request with the code `too_large` has exceeded, if that limit is a number of bytes.
    """

    def __init__(
        self,
        text: str,
        code: str = '',
        status: int = 0,
        keys: Sequence[str] = (),
        errors: Sequence[dict[str, Any]] = (),
        ids: Sequence[str | None] = (),
        banned: bool = False,
        max_bytes: int | None = None,
    ) -> None:
        # Pass all fields to Exception, because task queues such as Celery rebuild an error in another process from
        # `args` alone.
        super().__init__(text, code, status, keys, errors, ids, banned, max_bytes)
        self.code = code
        self.status = status
        self.keys = keys
        self.key = keys[0] if keys else None
        self.errors = errors
        self.ids = ids
        self.banned = banned
        self.max_bytes = max_bytes

    def __str__(self) -> str:
        return str(self.args[0])


class RefusedError(CarillonError):
    """The request is invalid, forbidden or over a storage quota, and nothing was stored. `code` comes from the node."""


class PartialBatchError(CarillonError):
    """A batch was stored only in part, because a concurrent request used some of its keys for other messages.

    `errors` lists the refused messages. `ids` has the id of each stored message, and None for each refused message. Do
    not publish the stored messages again.
    """


class UnreachableError(CarillonError):
    """No node accepted the request in time, and nothing was stored. `code` is `unreachable` or `too_few_replicas`."""


class UnknownOutcomeError(CarillonError):
    """The message may or may not have been stored.

    To retry safely, publish it with this error's `key` (`keys` for a batch).
    """


class StreamError(CarillonError):
    """A resumable stream has not reached its end, and never will.

    `code` is `stream_aborted` (by its writer), `stream_cancelled`, `stream_abandoned` (its writer has died),
    `stream_incomplete` (a part is missing), `stream_not_found` (it did not begin in time), `stream_too_large` (over
    16 MiB), `stream_malformed` (its writer breaks the format) or, for a writer, `stream_channel_used`.
    """
