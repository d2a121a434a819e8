"""Runs apps with centrifuge-python. ../../driver.ts describes the commands and the events."""

import asyncio
import json
import sys
from urllib.parse import quote
from urllib.request import urlopen

import centrifuge


class App(centrifuge.ClientEventHandler):
    def __init__(self, command):
        self.id = command["app"]
        self.backend = command["backend"]
        self.client = centrifuge.Client(
            command["url"], events=self, get_token=self.fetch_token, timeout=60, max_reconnect_delay=0.5, proxy=None
        )

    async def on_connecting(self, ctx):
        self.emit("connecting", code=ctx.code)

    async def on_connected(self, ctx):
        self.emit("connected")

    async def on_disconnected(self, ctx):
        self.emit("disconnected", code=ctx.code)

    async def on_error(self, ctx):
        self.emit("error", **describe_error(ctx.error))

    async def run(self, command):
        kind = command["type"]
        if kind == "connect":
            await self.client.connect()
        elif kind == "disconnect":
            await self.client.disconnect()
        elif kind == "subscribe":
            await self.get_or_create_subscription(command).subscribe()
        elif kind == "unsubscribe":
            await self.get_or_create_subscription(command).unsubscribe()
        else:
            try:
                fields = await self.call(kind, command["channel"], command)
            except centrifuge.CentrifugeError as error:
                fields = describe_error(error)
            self.emit("reply", command["channel"], **fields)

    async def call(self, kind, channel, command):
        if kind == "publish":
            await self.client.publish(channel, command["data"])
            return {}
        if kind == "history":
            result = await self.client.history(channel, limit=command["limit"], reverse=command["reverse"])
            return {"publications": [each.data for each in result.publications]}
        if kind == "presence":
            result = await self.client.presence(channel)
            return {"clients": [describe_info(each) for each in result.clients.values()]}
        result = await self.client.presence_stats(channel)
        return {"numClients": result.num_clients, "numUsers": result.num_users}

    def get_or_create_subscription(self, command):
        channel = command["channel"]
        return self.client.get_subscription(channel) or self.client.new_subscription(
            channel,
            events=SubscriptionEvents(self, channel),
            join_leave="joinLeave" in command,
            get_token=self.fetch_token if "getToken" in command else None,
            get_state=self.fetch_state if "getState" in command else None,
        )

    async def fetch_token(self, channel=""):
        token = await self.fetch("token", channel)
        if not token:
            raise centrifuge.UnauthorizedError
        return token

    async def fetch_state(self, channel):
        return centrifuge.StreamPosition(**json.loads(await self.fetch("state", channel)))

    async def fetch(self, path, channel):
        url = f"{self.backend}/{path}?channel={quote(channel)}"
        return await asyncio.to_thread(lambda: urlopen(url).read().decode())

    def emit(self, kind, channel="", **fields):
        print(json.dumps({"app": self.id, "type": kind, "channel": channel, **fields}), flush=True)


class SubscriptionEvents(centrifuge.SubscriptionEventHandler):
    def __init__(self, app, channel):
        self.app = app
        self.channel = channel

    async def on_subscribing(self, ctx):
        self.app.emit("subscribing", self.channel, code=ctx.code)

    async def on_subscribed(self, ctx):
        self.app.emit("subscribed", self.channel, wasRecovering=ctx.was_recovering, recovered=ctx.recovered)

    async def on_unsubscribed(self, ctx):
        self.app.emit("unsubscribed", self.channel, code=ctx.code)

    async def on_publication(self, ctx):
        pub = ctx.pub
        self.app.emit("publication", self.channel, data=pub.data, offset=pub.offset, info=describe_info(pub.info))
        if "isLast" in pub.data:
            await self.app.client.get_subscription(self.channel).unsubscribe()

    async def on_join(self, ctx):
        self.app.emit("join", self.channel, info=describe_info(ctx.info))

    async def on_leave(self, ctx):
        self.app.emit("leave", self.channel, info=describe_info(ctx.info))

    async def on_error(self, ctx):
        self.app.emit("error", self.channel, **describe_error(ctx.error))


def describe_error(error):
    return {"code": error.code} if isinstance(error, centrifuge.ReplyError) else {"failure": repr(error)}


def describe_info(info):
    return info and {"user": info.user, "client": info.client, "connInfo": info.conn_info, "chanInfo": info.chan_info}


async def main():
    apps = {}
    tasks = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        command = json.loads(line)
        if command["app"] not in apps:
            apps[command["app"]] = App(command)
        tasks.append(asyncio.create_task(apps[command["app"]].run(command)))


asyncio.run(main())
