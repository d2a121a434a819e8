apiVersion: v2
name: carillon
description: A clustered real-time pub/sub server with WebSocket, SSE and long polling
type: application
version: 1.0.0-rc.4
appVersion: "1.0.0-rc.4"
kubeVersion: ">=1.27.0-0"
keywords: [pubsub, websocket, sse]
