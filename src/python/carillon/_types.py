"""The results, events and errors that both clients give to a program."""
from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Sequence


@dataclass(frozen=True)
class Published:
    """`copies` nodes hold the message. `duplicate` says that the key you gave was used before."""
    message_id: str
    copies: int
    duplicate: bool


@dataclass(frozen=True)
class Message:
    """`id` is also the cursor after this message. A `late` message comes from the other side of a network split.

    `channels` is empty unless the subscription includes several channels of this message. `channel` is the first.
    `sender` is the verified subject of the publisher's token, if that token has the claim `sender`.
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
    """Messages are missing here. `reason` is `evicted`, `unknown_origin` or `other_log`."""
    reason: str


@dataclass(frozen=True)
class History:
    """A subscription from `cursor` gets exactly the later messages. With a `gap`, some before that are missing."""
    messages: list[Message]
    cursor: str
    gap: Gap | None


@dataclass(frozen=True)
class Change:
    """The ids of the members that have joined, have left, and have stayed with another state since the previous change."""
    joined: list[str]
    left: list[str]
    updated: list[str] = field(default_factory=list)


class CarillonError(Exception):
    """Programs can rely on `code`. `status` is the HTTP status of a final refusal, and `keys` are those of a publish."""

    def __init__(self, text: str, code: str = '', status: int = 0, keys: Sequence[str] = ()) -> None:
        # Task queues such as Celery store only `args`, and rebuild the error from them in another process.
        super().__init__(text, code, status, keys)
        self.code, self.status, self.keys, self.key = code, status, keys, keys[0] if keys else None

    def __str__(self) -> str:
        return str(self.args[0])


class RefusedError(CarillonError):
    """The request is invalid or forbidden, and nothing was stored. The code and the text come from the node."""


class UnreachableError(CarillonError):
    """No node took the request in time, and nothing was stored. `code` is `unreachable` or `too_few_copies`."""


class UnknownOutcomeError(CarillonError):
    """The message may be stored. It is safe to publish it again with `key`, or a batch with `keys`."""
