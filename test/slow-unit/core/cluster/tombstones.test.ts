import { play } from '../../../scenarios/support/play.js'
import {
  machineIsSuspended,
  observerOutlivesMembers,
  silentNodeDies,
  silentNodeReturns,
  subscriberWaitsAhead,
} from '../../../scenarios/views.js'

play(silentNodeReturns)
play(observerOutlivesMembers)
play(machineIsSuspended)
play(subscriberWaitsAhead)
play(silentNodeDies)
