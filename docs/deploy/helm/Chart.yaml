apiVersion: v2
name: carillon
description: A clustered real-time pub/sub server with WebSocket, SSE and long polling
type: application
version: 1.0.0
appVersion: "1.0.0"
kubeVersion: ">=1.27.0-0"
keywords: [pubsub, websocket, sse]
