import { startNode, startNodes } from '../../support/test-nodes.js'
import { delivers } from './contract.js'

delivers({ alone: startNode, startNodes, splits: true, forget: () => Promise.resolve() })
