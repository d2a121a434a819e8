import tap from 'tap'
import { startNode, startNodes } from '../../support/test-nodes.js'
import { delivers } from './contract.js'

// For the file as a whole: the runner's own limit is too short for this many clusters on a busy machine.
tap.setTimeout(240_000)

delivers({ alone: startNode, startNodes, splits: true, forget: () => Promise.resolve() })
