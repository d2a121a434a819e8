import { delivers } from '../../protocols/delivery/contract.js'
import { hasFeatures } from '../../protocols/delivery/features.js'
import { groundWith } from './ground.js'

const ground = groundWith()
hasFeatures(ground)
delivers(ground)
