// Writes a response of OpenAI's SDK to a resumable stream, which is complete only after the finish reason `stop`.
import { writeStream } from 'carillon/streams'
import OpenAI from 'openai'
import { bus } from './bus.js'

const stream = writeStream(bus, 'response:ann:10')
const writer = stream.getWriter()
try {
  const events = await new OpenAI().chat.completions.create(
    { model: 'gpt-5', messages: [{ role: 'user', content: 'What is a carillon?' }], stream: true },
    { signal: stream.signal },
  )
  let isComplete = false
  for await (const {
    choices: [choice],
  } of events) {
    if (choice?.delta.content) await writer.write(choice.delta.content)
    if (choice?.finish_reason === 'stop') isComplete = true
  }
  if (!isComplete) throw new Error("the model's response has ended early")
  await writer.close()
} catch (error) {
  await writer.abort(error)
  console.error(stream.signal.reason)
}
