// A durability adapter for TanStack AI, which stores a response's chunks in a resumable stream. If the start of a run
// has expired, or if all nodes are down, the browser receives a `RUN_ERROR` event.
import type { StreamChunk, StreamDurability } from '@tanstack/ai'
import type { Bus } from 'carillon/client'
import { readStream, writeStream } from 'carillon/streams'

/** A chunk with its number. The browser sends the last number that it has seen to resume. */
type Entry = { offset: string; chunk: StreamChunk }

export function createAdapter(bus: Bus, channel: string, request: Request): StreamDurability {
  let writer: WritableStreamDefaultWriter<Entry> | undefined
  let count = 0

  // A request that only resumes must not write, so the stream opens on first use.
  function openWriter() {
    writer ??= writeStream(bus, channel, { cancellable: false }).getWriter()
    return writer
  }

  return {
    resumeFrom() {
      return request.headers.get('last-event-id') ?? new URL(request.url).searchParams.get('offset')
    },

    async append(chunks) {
      const entries = chunks.map((chunk) => ({ offset: `${count++}`, chunk }))
      await Promise.all(entries.map((entry) => openWriter().write(entry)))
      return entries.map(({ offset }) => offset)
    },

    close: () => openWriter().close(),

    async *read(after, signal) {
      for await (const entry of readStream<Entry>(bus, channel, { signal })) {
        if (Number(entry.offset) > Number(after)) yield entry
      }
    },

    snapshot: () => readStoredEntries(bus, channel),
  }
}

/** Returns the entries that are stored now. Unlike `readStream`, it does not wait for the end. */
async function readStoredEntries(bus: Bus, channel: string) {
  const { messages, gap } = await bus.history(channel)
  const isIncomplete = gap || messages.some(({ message }, index) => message.seq !== index)
  if (isIncomplete) throw new Error('the run is no longer retained')

  const entries: Entry[] = []
  let json = ''
  for (const element of messages.flatMap(({ message }) => message.chunks ?? [])) {
    if (!Array.isArray(element)) {
      entries.push(element)
      continue
    }
    // A large entry is stored as fragments of its JSON text.
    const [position, text] = element
    json += text
    if (position === 'last') {
      entries.push(JSON.parse(json))
      json = ''
    }
  }
  return entries
}
