"""The module with a cluster in which one node has another secret for tokens."""
import logging
import os
import unittest

import carillon
from either import Client

logging.getLogger('carillon').addHandler(logging.NullHandler())
ROUTES = os.environ['ROUTES'].split()


class OddNode(unittest.TestCase):
    def test_no_publish_fails_and_no_subscription_ends(self):
        token = carillon.sign_token({'publish': ['*'], 'subscribe': ['*']}, os.environ['SECRET'])
        for servers in ROUTES:
            publisher = Client(servers, token=token)
            with Client(servers, token=token).subscribe('odd') as subscription:
                for _ in range(9):
                    self.assertEqual(publisher.publish('odd', {}).id, subscription.get(60).id)

    def test_a_token_that_is_wrong_everywhere_is_refused(self):
        for servers in ROUTES:
            client = Client(servers, token=carillon.sign_token({}, 'a third secret'))
            self.assertRaises(carillon.RefusedError, client.publish, 'odd', {})


unittest.main()
