import { delivers } from '../../integration/protocols/delivery/contract.js'
import { hasFeatures } from '../../integration/protocols/delivery/features.js'
import { groundWith } from './ground.js'

// The rings evict each message as soon as it is committed, so every subscriber gets it from the stream.
const ground = groundWith({ retentionBytes: 1 })
hasFeatures(ground)
delivers(ground)
