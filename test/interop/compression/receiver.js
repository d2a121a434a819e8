// Receives the mix of `mix.ts` with a standard WebSocket, and then publishes each message back to the channel `report`.

const receive = (WebSocket, report, url) => {
  // The numbers have different lengths, which the frames that subscribers share must allow for.
  const subscriptions = { 7: { channels: ['a'] }, [10 ** (report.length % 4)]: { channels: ['b'] } }
  const received = []
  let socket
  const send = (request) => socket.send(JSON.stringify(request))
  const subscribe = (number) => send({ type: 'subscribe', subscription: Number(number), ...subscriptions[number] })
  const sendBack = (id) => send({ type: 'publish', id, channel: report, message: { payload: received[id] } })

  const onMessage = ({ data }) => {
    const frame = JSON.parse(data)
    if (frame.type === 'published' && frame.id + 1 < received.length) sendBack(frame.id + 1)
    const { message_id: id, ...payload } = frame.message ?? {}
    const subscription = subscriptions[frame.subscription]
    if (subscription) subscription.from = id ?? frame.cursor ?? subscription.from
    if (frame.type !== 'message') return

    received.push(payload)
    if (payload.join) {
      subscriptions[42] = { channels: ['late'] }
      subscribe(42)
    }
    if (payload.end && received.filter(({ end }) => end).length === 3) sendBack(0)
  }

  const connect = () => {
    socket = new WebSocket(url, 'carillon.v1')
    socket.onopen = () => Object.keys(subscriptions).map(subscribe)
    socket.onmessage = onMessage
    socket.onerror = () => {}
    socket.onclose = () => setTimeout(connect, 100)
  }
  connect()
}

export const receiveAll = (WebSocket, targets) => {
  for (const [report, url] of Object.entries(targets)) receive(WebSocket, report, url)
}
