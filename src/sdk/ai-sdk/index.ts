// The entry point `carillon/ai-sdk`: chats of the AI SDK, version 7, that are right in every tab. The route owns the
// history, and each tab shows what the route has saved, plus the response that is running.
export { type TurnStatus, turnStatusOf } from './messages.js'
export type { ChatChange, ToolResult } from './protocol.js'
export { notifyChatChanged } from './route/notices.js'
export type { ChatContext, ChatRouteOptions, RespondContext, SavedChat, TurnContext } from './route/options.js'
export { type ChatRoute, createChatRoute } from './route/route.js'
export { ChatError, type ChatErrorCode } from './tab/errors.js'
export { CarillonChatTransport, type ChatTransportOptions } from './tab/transport.js'
