// All mutants, by name. Each folder of the core has its mutants in a file of the same name.
import { channelsMutants } from './channels.js'
import { clusterMutants } from './cluster.js'
import { deliveryMutants } from './delivery.js'
import { engineMutants } from './engine.js'
import { ephemeralMutants } from './ephemeral.js'
import { jetStreamMutants } from './jetstream.js'
import { logMutants } from './log.js'
import { memoryMutants } from './memory.js'
import { meshMutants } from './mesh.js'
import type { Mutants } from './mutant.js'
import { observerMutants } from './observer.js'
import { occupancyMutants } from './occupancy.js'
import { presenceMutants } from './presence.js'
import { retentionMutants } from './retention.js'
import { serverMutants } from './server.js'

export const mutantsByFolder: readonly Mutants[] = [
  channelsMutants,
  clusterMutants,
  deliveryMutants,
  engineMutants,
  ephemeralMutants,
  jetStreamMutants,
  logMutants,
  memoryMutants,
  meshMutants,
  observerMutants,
  occupancyMutants,
  presenceMutants,
  retentionMutants,
  serverMutants,
]

export const mutants: Mutants = Object.assign({}, ...mutantsByFolder)
