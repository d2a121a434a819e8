"""Makes `import carillon` name the conflict if PyPI's unrelated `carillon` has overwritten this package.

pip replaces `carillon/__init__.py` without a warning, and then no code of the package runs on import. So
`carillon_client.pth` imports this module when Python starts. Without a conflict, it only reads that file.
"""

import os
import sys


class _ConflictFinder:
    """An entry of `sys.meta_path` that refuses to import the overwritten package."""

    @staticmethod
    def find_spec(name: str, *_: object) -> None:
        """Raise ImportError for `carillon`, and leave all other modules to the next finder."""
        if name == 'carillon':
            raise ImportError(
                'the unrelated package "carillon" from PyPI has overwritten carillon-client: '
                'run `pip uninstall carillon`, and install carillon-client again with --force-reinstall'
            )


def _is_intact() -> bool:
    """Return whether the package has its own `__init__.py`. Uninstalling the other package deletes that file."""
    try:
        with open(os.path.join(os.path.dirname(__file__), 'carillon', '__init__.py'), 'rb') as file:
            return b'sign_token' in file.read()
    except OSError:
        return False


if not _is_intact():
    sys.meta_path.insert(0, _ConflictFinder)
