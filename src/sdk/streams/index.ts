// The entry point `carillon/streams`: resumable streams, such as LLM responses, as standard Web Streams. It imports
// only types and stateless functions from the client library, so it runs wherever a client does.
export { type Chunk, StreamError, type StreamErrorCode } from './format.js'
export { type ReadOptions, readStream } from './read.js'
export { cancelStream, type StreamWriter, type WriteOptions, writeStream } from './write.js'
