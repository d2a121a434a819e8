import * as scenarios from '../../../scenarios/observers.js'
import { playAll } from '../../../scenarios/support/play.js'

playAll(scenarios)
