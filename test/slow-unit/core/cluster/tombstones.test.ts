import { play } from '../../../scenarios/support/play.js'
import {
  machineIsSuspended,
  observerOutlivesMembers,
  partitionOutlastsMessages,
  silentNodeDies,
  silentNodeReturns,
  subscriberHops,
  subscriberWaitsAhead,
} from '../../../scenarios/views.js'

play(silentNodeReturns)
play(observerOutlivesMembers)
play(subscriberHops)
play(machineIsSuspended)
play(subscriberWaitsAhead)
play(partitionOutlastsMessages)
play(silentNodeDies)
