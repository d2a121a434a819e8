import * as scenarios from '../../../scenarios/histories.js'
import { playAll } from '../../../scenarios/support/play.js'

playAll(scenarios)
