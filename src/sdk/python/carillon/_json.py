"""Writes the JSON of requests, and reads the JSON of responses."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from typing import Any

JsonObject = dict[str, Any]
Dumps = Callable[[Any], str | bytes]

default_dumps: Dumps = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(',', ':')).encode

# int() raises ValueError for a number with more digits than this.
_MAX_INTEGER_DIGITS = 4300


class Encoded(bytes):
    """A message that is already serialized."""


def encode(value: object, dumps: Dumps = default_dumps) -> bytes:
    """Return `value` as a JSON object in UTF-8. Raises TypeError or ValueError if it is anything else."""
    data = value if isinstance(value, Encoded) else dumps(value)
    if isinstance(data, str):
        data = to_utf8(data)
    elif not isinstance(data, bytes):
        raise TypeError(f'dumps must return JSON as str or bytes, not {type(data).__name__}')
    if not data.lstrip().startswith(b'{'):
        raise TypeError(f'expected a dict (a JSON object), not {type(value).__name__}')
    return data


def serialize(message: object, dumps: Dumps) -> bytes:
    """Return a copy of a binary message as plain `bytes`, and any other message as `Encoded` JSON."""
    if isinstance(message, Encoded):
        return message
    if isinstance(message, bytes | bytearray | memoryview):
        return bytes(message)
    return Encoded(encode(message, dumps))


def append_message(json_object: bytes, message: object, dumps: Dumps) -> bytes:
    """Add a message to the serialized fields of a publish: as `base64` if it is binary, and otherwise as `message`."""
    data = serialize(message, dumps)
    if isinstance(data, Encoded):
        return append_field(json_object, b'message', data)
    return append_field(json_object, b'base64', b'"%s"' % base64.b64encode(data))


def read_payload(frame: JsonObject) -> JsonObject | bytes:
    """Return the message of a frame: its bytes if it is binary, and otherwise its JSON object."""
    message: JsonObject = frame['message']
    return base64.b64decode(message['base64']) if frame.get('binary') else message


def to_utf8(json_text: str) -> bytes:
    """Encode JSON text in UTF-8. Lone surrogates, which UTF-8 cannot represent, become JSON escape sequences."""
    return json_text.encode(errors='backslashreplace')


def append_field(json_object: bytes, name: bytes, json_value: bytes) -> bytes:
    """Add a field with a serialized value to a serialized object, which must not be empty."""
    without_closing_brace = json_object[:-1]
    return b'%s,"%s":%s}' % (without_closing_brace, name, json_value)


def decode(data: bytes) -> JsonObject:
    """Return the JSON object in `data`, or an empty dict if `data` is anything else."""
    try:
        value = _decoder.decode(data.decode(errors='surrogatepass'))
    except ValueError:
        return {}
    return value if isinstance(value, dict) else {}


def parse_object(text: str) -> JsonObject | None:
    """Return the JSON object in `text`, or None if `text` is anything else, or is nested too deeply for Python."""
    try:
        value = json.loads(text, parse_int=_parse_integer, parse_constant=_refuse_constant)
    except (ValueError, RecursionError):
        return None
    return value if isinstance(value, dict) else None


def _refuse_constant(name: str) -> None:
    """Refuse NaN and Infinity, which Python's parser would accept."""
    raise ValueError(f'{name} is not JSON')


def _parse_integer(digits: str) -> int | float:
    """Parse an overlong integer as a float. Otherwise one message with such a number would block a subscription."""
    if len(digits) > _MAX_INTEGER_DIGITS:
        return float(digits)
    return int(digits)


# json.loads() would create a decoder for each response.
_decoder = json.JSONDecoder(parse_int=_parse_integer)


def expand_frames(frames: list[JsonObject]) -> None:
    """Replace each compact frame of a poll by the plain frame. docs/reference/http-api.md defines the format.

    A compact frame leaves out what it shares with the previous frame. The name of its first field starts with a digit
    and holds the abbreviated message id. The value of that field is the message.
    """
    for index, frame in enumerate(frames):
        first_field = next(iter(frame), '')
        is_compact = first_field[:1].isdigit()
        if not is_compact:
            continue

        previous = frames[index - 1]
        content = frame.pop(first_field)
        _, _, abbreviated_id = first_field.partition(' ')
        message_id = _expand_id(abbreviated_id, previous['message']['message_id'])
        frame['message'] = {'message_id': message_id, **content}
        for field in ('type', 'subscription', 'channel'):
            if field in previous:
                frame[field] = previous[field]


def _expand_id(abbreviated_id: str, previous_id: str) -> str:
    """Return a full message id. For each dot-separated part, `abbreviated_id` has only the ending that has changed."""
    parts = []
    for previous_part, ending in zip(previous_id.split('.'), abbreviated_id.split('.'), strict=False):
        unchanged_length = len(previous_part) - len(ending)
        parts.append(previous_part[:unchanged_length] + ending)
    return '.'.join(parts)


def omit_none(**fields: object) -> JsonObject:
    """Return a JSON object with those keyword arguments that are not None."""
    return {name: value for name, value in fields.items() if value is not None}
