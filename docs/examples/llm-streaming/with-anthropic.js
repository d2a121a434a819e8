// Writes a response of Anthropic's SDK to a resumable stream, which is complete only after the stop reason `end_turn`.
import Anthropic from '@anthropic-ai/sdk'
import { writeStream } from 'carillon/streams'
import { bus } from './bus.js'

const stream = writeStream(bus, 'response:ann:11')
const writer = stream.getWriter()
try {
  const events = await new Anthropic().messages.create(
    {
      model: 'claude-sonnet-4-5',
      max_tokens: 4096,
      messages: [{ role: 'user', content: 'What is a carillon?' }],
      stream: true,
    },
    { signal: stream.signal },
  )
  let isComplete = false
  for await (const event of events) {
    if (event.type === 'content_block_delta' && event.delta.type === 'text_delta') await writer.write(event.delta.text)
    if (event.type === 'message_delta') isComplete = event.delta.stop_reason === 'end_turn'
  }
  if (!isComplete) throw new Error("the model's response has ended early")
  await writer.close()
} catch (error) {
  await writer.abort(error)
  console.error(stream.signal.reason)
}
