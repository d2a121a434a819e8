// The only entry point to the support for Tryton, an ERP system. docs/integrations/tryton.md describes it for users.
//
// - A node serves `trytonRoutes`, checks sessions with `TrytondAuthenticator` (`--auth trytond=URL`), and publishes the
//   notifications of PostgreSQL with `createBridges` (`--tryton-listen`).
// - `carillon doctor --tryton` calls `examineTryton`, and `carillon notify` calls `toNotificationMessages`.
export { TrytondAuthenticator } from './authenticator.js'
export { createBridges, type DatabaseBridge } from './database-bridge.js'
export { examineTryton, NoResponseError } from './doctor.js'
export { type Notification, toNotificationMessages } from './notification.js'
export { trytonRoutes } from './routes.js'
