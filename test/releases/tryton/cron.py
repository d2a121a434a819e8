"""Runs trytond-cron with one more step in its run: a transaction that notifies a client."""
import runpy
import sys

from trytond import config

sys.argv.pop(0)
(config if hasattr(config, 'update_etc') else config.config).update_etc(sys.argv[sys.argv.index('-c') + 1])

from trytond.bus import notify  # noqa: E402
from trytond.ir.cron import Cron  # noqa: E402
from trytond.transaction import Transaction  # noqa: E402


def run(cls, database):
    with Transaction().start(database, 0):
        notify('from cron', client='cron')
    print('"committed"', flush=True)


Cron.run = classmethod(run)
runpy.run_path(sys.argv[0], run_name='__main__')
