import { play } from '../../../scenarios/support/play.js'
import {
  machineSleeps,
  observerOutlivesMembers,
  silentNodeDies,
  silentNodeReturns,
  splitOutlastsMessages,
  subscriberHops,
  subscriberWaitsAhead,
} from '../../../scenarios/views.js'

play(silentNodeReturns)
play(observerOutlivesMembers)
play(subscriberHops)
play(machineSleeps)
play(subscriberWaitsAhead)
play(splitOutlastsMessages)
play(silentNodeDies)
