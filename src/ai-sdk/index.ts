// The entry point `carillon/ai-sdk`: resumable responses for `useChat` of the AI SDK, version 7. It matches the SDK's
// interfaces by their shape, and imports nothing from it.
export { type ChatContext, type ChatRoute, type ChatRouteOptions, createChatRoute } from './route.js'
export { CarillonChatTransport, type ChatTransportOptions } from './transport.js'
