import * as scenarios from '../../../scenarios/latest-write.js'
import { playAll } from '../../../scenarios/support/play.js'

playAll(scenarios)
