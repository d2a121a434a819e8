import { play } from '../../../scenarios/support/play.js'
import {
  cutCable,
  dieOftenApart,
  diesOften,
  joinWhileForgetting,
  lateLifeMeetsCursor,
  memberDiesAtInstall,
  memberReturns,
  otherSideForgets,
  readerStopsAtForgottenEnd,
} from '../../../scenarios/views.js'

// These scenarios take seconds. The quick ones are in test/unit/core/mesh.

play(cutCable)
play(memberReturns)
play(memberDiesAtInstall)
play(otherSideForgets)
play(diesOften)
play(readerStopsAtForgottenEnd)
play(lateLifeMeetsCursor)
play(dieOftenApart)
play(joinWhileForgetting)
