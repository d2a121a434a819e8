import * as scenarios from '../../../scenarios/copied-ids.js'
import { playAll } from '../../../scenarios/support/play.js'

playAll(scenarios)
