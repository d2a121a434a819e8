// The entry point `carillon/token`. It uses only Web APIs, so that it also runs in edge runtimes.
export type { SignOptions, TokenClaims } from './claims.js'
export { type AuthorizeRequest, createTokenRoute, type Grant, type TokenRouteOptions, type TokenUser } from './route.js'
export { type SigningKey, signToken } from './sign.js'
