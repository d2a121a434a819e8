"""Runs the cases of responses.test.ts, each in its own tenant, and prints their results."""
import json
import math
import sys
from concurrent.futures import ThreadPoolExecutor

import carillon
from either import Client

server, count = sys.argv[1:]


def run_case(index):
    with Client(server, str(index), attempt_timeout=3600) as bus:
        try:
            code = repr(bus.publish('a', {}, timeout=math.inf))
        except carillon.CarillonError as error:
            code = error.code
        with bus.subscribe('a', timeout=math.inf) as subscription:
            try:
                return code, isinstance(subscription.get(), carillon.Message)
            except carillon.RefusedError:
                return code, False


with ThreadPoolExecutor(16) as pool:
    print(json.dumps(list(pool.map(run_case, range(int(count))))))
