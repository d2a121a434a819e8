import * as scenarios from '../../../scenarios/first-view.js'
import { playAll } from '../../../scenarios/support/play.js'

playAll(scenarios)
