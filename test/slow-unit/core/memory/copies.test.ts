import * as memory from '../../../scenarios/memory.js'
import { playAll } from '../../../scenarios/support/play.js'

playAll(memory)
