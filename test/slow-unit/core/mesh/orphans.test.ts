import * as scenarios from '../../../scenarios/orphans.js'
import { playAll } from '../../../scenarios/support/play.js'

playAll(scenarios)
