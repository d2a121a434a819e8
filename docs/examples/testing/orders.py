"""The code that test_orders.py checks."""

import carillon


def announce_shipment(bus: carillon.Client, user_id: str, order: int) -> bool:
    """Return False if the user could not be told."""
    try:
        bus.publish(f'user:{user_id}', {'type': 'shipped', 'order': order}, timeout=2)
        return True
    except carillon.CarillonError:
        return False


def create_token(user_id: str, tenant: str, secret: str) -> str:
    claims = {'sub': user_id, 'tenants': [tenant], 'subscribe': [f'user:{user_id}']}
    return carillon.sign_token(claims, secret)
