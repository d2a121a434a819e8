"""Tests `TokenRoute` with the cases of the JavaScript route, and the two views that the test saves from the guide."""
import asyncio
import base64
import json
import os
import pathlib
import sys
import time
import types
import unittest

import django
import httpx
from django.conf import settings
from django.test import RequestFactory

import carillon
from carillon import _token_route

SECRET = os.environ['CARILLON_JWT_SECRET']
CASES = json.loads(pathlib.Path(os.environ['CASES']).read_text())
sys.path.insert(0, os.environ['PROJECT'])
settings.configure()
django.setup()


def read_claims(token):
    return json.loads(base64.urlsafe_b64decode(token.split('.')[1] + '=='))


def read_permissions(token):
    return {name: value for name, value in read_claims(token).items() if name not in ('iat', 'exp')}


class TokenRouteTest(unittest.TestCase):
    def check(self, case, respond):
        asked = []

        def authorize(_user, channels):
            asked.append(channels)
            permitted = case['permitted']
            if not isinstance(permitted, list):
                return permitted
            return [carillon.Grant(**each) if isinstance(each, dict) else each for each in permitted]

        body = case['body'] if isinstance(case['body'], str) else json.dumps(case['body'])
        if 'error' in case:
            self.assertRaisesRegex(TypeError, case['error'], respond, authorize, case['user'], body.encode())
            return
        status, result = respond(authorize, case['user'], body.encode())
        self.assertEqual(status, case.get('status', 200))
        self.assertEqual(asked, [case['asked']] if 'asked' in case else [])
        self.assertEqual(result.get('token') and read_permissions(result['token']), case.get('token'))
        self.assertEqual(result.get('grants') and list(map(read_permissions, result['grants'])), case.get('grants'))

    def test_the_shared_cases_pass_with_and_without_asyncio(self):
        def respond(authorize, *request):
            return carillon.TokenRoute(SECRET, authorize).respond(*request)

        def respond_async(authorize, *request):
            async def authorize_async(*arguments):
                return authorize(*arguments)

            return asyncio.run(carillon.TokenRoute(SECRET, authorize_async).respond_async(*request))

        for case in CASES:
            for function in (respond, respond_async):
                with self.subTest(case['name']):
                    self.check(case, function)

    def test_tokens_are_dated_before_the_application_is_called(self):
        called = []

        def authorize(_user, channels):
            called.append(time.time())
            time.sleep(0.05)
            return channels

        _, result = carillon.TokenRoute(SECRET, authorize).respond('ann', b'{"channels":["a"]}')
        for claims in map(read_claims, [result['token'], *result['grants']]):
            self.assertLessEqual(claims['iat'], called[0])
            self.assertEqual(claims['exp'], int(claims['iat']) + 600)

    def test_a_request_is_limited_and_misuse_raises(self):
        route = carillon.TokenRoute(SECRET)
        for extra, status in ((0, 200), (1, 400)):
            names = json.dumps({'channels': ['a'] * (_token_route.MAX_CHANNELS + extra)})
            self.assertEqual(route.respond('ann', names.encode())[0], status)
            self.assertEqual(route.respond('ann', b'{}'.ljust(_token_route.MAX_BODY_BYTES + extra))[0], status)
        self.assertRaisesRegex(TypeError, 'bytes', route.respond, 'ann', {})
        sleeping = carillon.TokenRoute(SECRET, lambda *_: asyncio.sleep(0))
        self.assertRaisesRegex(TypeError, 'respond_async', sleeping.respond, 'ann', b'{"channel":"a"}')

    def check_with_nodes(self, post):
        """`post(user, body)` returns the status and the JSON of a view's response."""
        self.assertEqual(post(None, {})[0], 401)
        self.assertEqual(post(7, {'channel': 'doc:2'})[0], 403)
        _, result = post(7, {'channels': ['doc:1', 'doc:2']})
        self.assertEqual([read_claims(each)['subscribe'][0] for each in result['grants']], ['user:7', 'doc:1'])
        url = os.environ['SERVERS'].split(',')[0] + '/main/bus/publish'
        headers = {'Authorization': f'Bearer {result["token"]}'}
        for channel, status in (('doc:1:typing', 200), ('doc:1', 403)):
            body = {'channel': channel, 'message': {}, 'tokens': result['grants']}
            self.assertEqual(httpx.post(url, json=body, headers=headers, trust_env=False).status_code, status)

    def test_the_view_for_django_issues_grants_that_nodes_accept(self):
        from views import token

        def post(user, body):
            request = RequestFactory().post('/api/token', body, content_type='application/json')
            request.user = types.SimpleNamespace(pk=user)
            response = token(request)
            return response.status_code, json.loads(response.content)

        self.check_with_nodes(post)

    def test_the_route_for_fastapi_issues_grants_that_nodes_accept(self):
        from fastapi.testclient import TestClient
        from main import app

        def post(user, body):
            response = TestClient(app).post('/api/token', json=body, params={'user': user} if user else {})
            return response.status_code, response.json()

        self.check_with_nodes(post)


if __name__ == '__main__':
    unittest.main()
