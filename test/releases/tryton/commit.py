"""Runs each line of input, which is Python code in a JSON string, in a transaction of trytond."""
import json
import sys

from trytond import config

(config if hasattr(config, 'update_etc') else config.config).update_etc(sys.argv[1])

from trytond.bus import Bus, notify  # noqa: E402
from trytond.pool import Pool  # noqa: E402
from trytond.transaction import Transaction  # noqa: E402

database = sys.argv[2]
pool = Pool(database)
with Transaction().start(database, 0, readonly=True):
    pool.init()

for line in sys.stdin:
    with Transaction().start(database, 0) as transaction:
        exec(json.loads(line), {'Bus': Bus, 'notify': notify, 'pool': pool, 'transaction': transaction})
    print('null', flush=True)
