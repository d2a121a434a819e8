"""Writes the JSON of requests, and reads the JSON of responses."""
from __future__ import annotations

import contextlib
import functools
import json
from typing import Any, Callable, Dict, Union

JsonObject = Dict[str, Any]
Dumps = Callable[[Any], Union[str, bytes]]

default_dumps: Dumps = functools.partial(json.dumps, allow_nan=False, ensure_ascii=False, separators=(',', ':'))


class Encoded(bytes):
    """A message that is already serialized."""


def encode(value: object, dumps: Dumps = default_dumps) -> bytes:
    """Return `value` as a JSON object in UTF-8. Raises TypeError or ValueError if it is anything else."""
    text = value if isinstance(value, Encoded) else dumps(value)
    # Write lone surrogates as \uXXXX escapes, which are valid JSON, because UTF-8 cannot encode them.
    data = text.encode(errors='backslashreplace') if isinstance(text, str) else text
    if not data.lstrip().startswith(b'{'):
        raise TypeError(f'expected a dict (a JSON object), not {type(value).__name__}')
    return data


def decode(data: bytes) -> JsonObject:
    """Return the JSON object in `data`, or an empty dict if `data` is anything else."""
    with contextlib.suppress(ValueError):
        # Parse integers of more than 4,300 digits as floats. int() refuses them, so one such message would block a
        # subscription forever.
        value = json.loads(data, parse_int=lambda digits: int(digits) if len(digits) <= 4300 else float(digits))
        return value if isinstance(value, dict) else {}
    return {}


def expand_frames(frames: list[JsonObject]) -> None:
    """Replace each compact frame of a poll by the plain one. docs/reference/http-api.md defines the format."""
    for i, frame in enumerate(frames):
        name = next(iter(frame), '')
        if name[:1].isdigit():
            previous, content = frames[i - 1], frame.pop(name)
            pairs = zip(previous['message']['message_id'].split('.'), name.partition(' ')[2].split('.'))
            frame['message'] = {'message_id': '.'.join(part[:len(part) - len(end)] + end for part, end in pairs), **content}
            frame.update((field, previous[field]) for field in ('type', 'subscription', 'channel') if field in previous)


def omit_none(**members: object) -> JsonObject:
    return {name: value for name, value in members.items() if value is not None}
