import { delivers } from '../../integration/protocols/delivery/contract.js'
import { hasFeatures } from '../../integration/protocols/delivery/features.js'
import { groundWith } from './ground.js'

const ground = groundWith()
hasFeatures(ground)
delivers(ground)
