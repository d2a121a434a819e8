import * as scenarios from '../../../scenarios/stalls.js'
import { playAll } from '../../../scenarios/support/play.js'

playAll(scenarios)
