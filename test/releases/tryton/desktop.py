"""The real desktop client without its window. It logs in, and prints what it would show as lines of JSON.

Each line of input names a record whose chat it opens.
"""
import json
import logging
import sys
import threading
import types

from gi.repository import GLib

host, database, login, password = sys.argv[1:]


def show(*event):
    print(json.dumps(event), flush=True)


class Main:
    def show_notification(self, title, body, priority=1):
        show('popup', title, body, priority)


window = types.ModuleType('tryton.gui.main')
window.Main = Main
sys.modules['tryton.gui'] = types.ModuleType('tryton.gui')
sys.modules['tryton.gui.main'] = window

from tryton import bus, device_cookie, rpc  # noqa: E402
from tryton.config import CONFIG  # noqa: E402

# The client logs each poll that it sends.
log = logging.StreamHandler()
bus.logger.addHandler(log)
bus.logger.setLevel(logging.INFO)


def register(channel, callback):
    """The client's new thread gives up if its first poll ends before this call does. The log's lock makes it wait."""
    with log.lock:
        bus.Bus.register(channel, callback)


# It would need the window.
device_cookie.renew = lambda: None

CONFIG['thread'] = True
for name, value in {'host': host, 'db': database, 'login': login}.items():
    CONFIG[f'login.{name}'] = value
rpc.login({'password': password})

# Like the main window, load the preferences, and register the bell where there is one.
rpc.execute('model', 'res.user', 'get_preferences', False, {})
if hasattr(bus, 'Bus'):
    register(f'notification:{rpc._USER}', lambda message: show('bell', message['count'], *message['content']))
show(rpc.CONTEXT['client'], rpc._USER)

loop = GLib.MainLoop()


def open_chats():
    for line in sys.stdin:
        register(f'chat:{json.loads(line)}', lambda message: show('chat', message['message']))
    GLib.idle_add(loop.quit)


threading.Thread(target=open_chats, daemon=True).start()
loop.run()
