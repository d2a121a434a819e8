import { play } from '../../../scenarios/support/play.js'
import {
  crashesOften,
  crashOftenInPartition,
  joinWhileForgetting,
  lateIncarnationMeetsCursor,
  memberDiesAtInstall,
  memberReturns,
  oneLinkIsCut,
  readerStopsAtForgottenEnd,
} from '../../../scenarios/views.js'

// These scenarios take seconds. The quick ones are in test/unit/core/mesh.

play(oneLinkIsCut)
play(memberReturns)
play(memberDiesAtInstall)
play(crashesOften)
play(readerStopsAtForgottenEnd)
play(lateIncarnationMeetsCursor)
play(crashOftenInPartition)
play(joinWhileForgetting)
