// Reopens an EventSource that the browser has given up, and resumes from the last event.

/**
 * @param {string} url
 * @param {(event: MessageEvent) => void} onEvent
 */
export function listen(url, onEvent, from = '') {
  let lastId = from
  const source = new EventSource(lastId ? `${url}&lastEventId=${encodeURIComponent(lastId)}` : url)
  for (const type of ['position', 'message', 'gap', 'heartbeat'])
    source.addEventListener(type, (event) => {
      lastId = event.lastEventId || lastId
      onEvent(event)
    })
  source.onerror = () => {
    if (source.readyState === EventSource.CLOSED) setTimeout(listen, 1000 + Math.random() * 2000, url, onEvent, lastId)
  }
}
