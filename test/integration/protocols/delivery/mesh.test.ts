import { startNode, startNodes } from '../../../support/test-nodes.js'
import { delivers } from './contract.js'
import { hasFeatures } from './features.js'

const ground = { alone: startNode, startNodes, splits: true, forget: () => Promise.resolve() }
delivers(ground)
hasFeatures(ground)
