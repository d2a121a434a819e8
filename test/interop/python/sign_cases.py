"""Prints the token or the error of each case in the given table."""
import json
import sys
from pathlib import Path
from unittest import mock

import carillon

table = json.loads(Path(sys.argv[1]).read_bytes())


def sign(case):
    options = {'expires_in': case['expiresIn']} if 'expiresIn' in case else {}
    try:
        return {'token': carillon.sign_token(case['claims'], case.get('secret', table['secret']), **options)}
    except (TypeError, ValueError) as error:
        return {'error': str(error)}


with mock.patch('time.time', return_value=table['now']):
    print(json.dumps([sign(case) for case in table['cases']]))
