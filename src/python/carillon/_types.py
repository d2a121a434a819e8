"""The results, events and errors that both clients give to a program."""
from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Sequence


@dataclass(frozen=True)
class Published:
    """The result of a publish. `replicas` nodes hold the message. `duplicate` is true if your `key` was used before."""
    id: str
    replicas: int
    duplicate: bool


@dataclass(frozen=True)
class Message:
    """A received message. `id` is also the cursor from which to resume after this message.

    `late` is true if the message arrives out of order, because it was published on the other side of a network split. If the
    subscription includes several of the message's channels, `channels` lists them and `channel` is the first; otherwise
    `channels` is empty. `sender` is the verified user of the publisher's token, if that token has the claim `sender`.
    """
    channel: str
    message: dict[str, Any]
    id: str
    late: bool
    channels: tuple[str, ...] = ()
    traceparent: str | None = None
    sender: str | None = None


@dataclass(frozen=True)
class Gap:
    """An event that says that messages are missing at this point of a subscription.

    `reason` is `evicted` (they are no longer retained), `unknown_cursor` (the cursor refers to nodes that this cluster does
    not know), `log_replaced` (the cursor comes from another cluster or stream) or `data_lost` (the cluster has lost its
    quorum, and acknowledged messages may be gone).
    """
    reason: str


@dataclass(frozen=True)
class Revoked:
    """The nodes and workers that have confirmed a revocation, and the missing ones, which receive it later."""
    answered: list[str]
    missing: list[str]


@dataclass(frozen=True)
class History:
    """The retained messages of some channels.

    A subscription from `cursor` receives exactly the later messages. `gap` is set if the history is incomplete.
    """
    messages: list[Message]
    cursor: str
    gap: Gap | None


@dataclass(frozen=True)
class Change:
    """A change of a room's member list: the ids of the members that have joined, have left, or have updated their state."""
    joined: list[str]
    left: list[str]
    updated: list[str] = field(default_factory=list)


class CarillonError(Exception):
    """Base class of the client's errors. `code` is a stable identifier that programs can rely on.

    `status` is the HTTP status if a server refused the request. `keys` are the idempotency keys of a failed publish.
    `errors` lists the bad messages of a batch, each as a dict with `index` (from 0), `code`, `message` and `status`.
    """

    def __init__(self, text: str, code: str = '', status: int = 0, keys: Sequence[str] = (),
                 errors: Sequence[dict[str, Any]] = (), ids: Sequence[str | None] = ()) -> None:
        # Pass all fields to Exception, because task queues such as Celery rebuild an error in another process from `args`
        # alone.
        super().__init__(text, code, status, keys, errors, ids)
        self.errors, self.ids = errors, ids
        self.code, self.status, self.keys, self.key = code, status, keys, keys[0] if keys else None

    def __str__(self) -> str:
        return str(self.args[0])


class RefusedError(CarillonError):
    """The request is invalid or forbidden, and nothing was stored. The code and the text come from the node."""


class PartialBatchError(CarillonError):
    """A batch is stored except for its `errors`, whose keys a concurrent request has taken for other messages.

    `ids` has the id of each stored message, and None for the others. Do not publish the stored ones again.
    """


class UnreachableError(CarillonError):
    """No node took the request in time, and nothing was stored. `code` is `unreachable` or `too_few_replicas`."""


class UnknownOutcomeError(CarillonError):
    """The message may or may not have been stored.

    To retry safely, publish it with this error's `key` (`keys` for a batch).
    """
