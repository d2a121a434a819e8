"""The token route as a view of Django."""

import os
import re

from django.http import JsonResponse
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.http import require_POST
from members import find_memberships

import carillon


def authorize(user, channels):
    ids = re.findall(r'\bdoc:([\w-]+)', ' '.join(channels))
    memberships = find_memberships(user, ids)
    grants = [carillon.Grant(f'doc:{doc}', [f'doc:{doc}:typing'], {'role': role}) for doc, role in memberships]
    return [f'user:{user}', *grants]


route = carillon.TokenRoute(os.environ['CARILLON_JWT_SECRET'], authorize)


@csrf_exempt  # The view changes nothing, and other sites cannot read its response.
@require_POST
def token(request):
    status, body = route.respond(request.user.pk, request.body)
    return JsonResponse(body, status=status)
