"""Checks the arguments of the public functions, so that a wrong one raises before anything is sent.

Without these checks, a wrong type could be retried like an outage, or be converted to the name of another channel.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Any, NoReturn

Names = str | Iterable[str]
Users = str | int | Iterable[str | int]


def refuse_type(name: str, value: object, expected: str) -> NoReturn:
    """Raise TypeError for the argument `name`. The text omits the value, which may be a secret."""
    raise TypeError(f'{name} must be {expected}, not {type(value).__name__}')


def check_text(name: str, value: object) -> None:
    """Raise TypeError unless `value` is a str."""
    if not isinstance(value, str):
        refuse_type(name, value, 'a str')


def check_optional_text(name: str, value: object) -> None:
    """Raise TypeError unless `value` is a str or None."""
    if value is not None:
        check_text(name, value)


def check_flag(name: str, value: object) -> None:
    """Raise TypeError unless `value` is a bool. A text such as "false" would count as true."""
    if not isinstance(value, bool):
        refuse_type(name, value, 'True or False')


def check_optional_function(name: str, value: object) -> None:
    """Raise TypeError unless `value` is callable or None."""
    if value is not None and not callable(value):
        refuse_type(name, value, 'a function')


def check_timeout(value: object, name: str = 'timeout') -> None:
    """Raise TypeError or ValueError unless `value` is a number of seconds from 0 to infinity."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        refuse_type(name, value, 'a number of seconds (math.inf for no limit)')
    if not value >= 0:
        raise ValueError(f'{name} must be 0 or more seconds')


def check_duration(name: str, value: object) -> None:
    """Raise TypeError or ValueError unless `value` is a finite number of seconds above 0."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        refuse_type(name, value, 'a number of seconds')
    if not 0 < value < math.inf:
        raise ValueError(f'{name} must be a finite number of seconds above 0')


def check_publish_options(
    timeout: object, min_replicas: object, ttl: object, traceparent: object = None, ephemeral: object = False
) -> None:
    """Raise TypeError or ValueError if an option of a publish is invalid. Nodes check the upper limits."""
    check_timeout(timeout)
    if isinstance(min_replicas, bool) or not isinstance(min_replicas, int):
        refuse_type('min_replicas', min_replicas, 'an int')
    if ttl is not None:
        check_duration('ttl', ttl)
    check_optional_text('traceparent', traceparent)
    check_flag('ephemeral', ephemeral)


def list_names(name: str, names: Names) -> list[str]:
    """Return a list for an argument that is one str or an iterable of them. Raises TypeError for anything else."""
    if isinstance(names, str):
        return [names]
    listed = _list_collection(name, names, 'a str or a list of str')
    for each in listed:
        check_text(f'each of {name}', each)
    return listed


def list_users(users: Users) -> list[str | int]:
    """Return a list for an argument that is one user id or an iterable of them. Raises TypeError for anything else."""
    listed = [users] if isinstance(users, str | int) else _list_collection('users', users, 'a str, an int or a list')
    for each in listed:
        if isinstance(each, bool) or not isinstance(each, str | int):
            refuse_type('a user', each, 'a str or an int')
    return listed


def _list_collection(name: str, value: object, expected: str) -> list[Any]:
    """Return the elements of a collection."""
    # Bytes and lazy strings, such as those of Django, are iterable too. Each of their characters would become a name.
    is_like_text = hasattr(value, 'startswith')
    if is_like_text or isinstance(value, Mapping) or not isinstance(value, Iterable):
        refuse_type(name, value, expected)
    return list(value)
