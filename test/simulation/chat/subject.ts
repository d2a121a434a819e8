// Everything of the chat that its simulation uses. A mutant is a bundle of this file.
export { CarillonChatTransport, createChatRoute, notifyChatChanged } from '../../../src/sdk/ai-sdk/index.js'
