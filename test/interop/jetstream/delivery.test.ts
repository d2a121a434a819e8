import tap from 'tap'
import { delivers } from '../../protocols/delivery/contract.js'
import { hasFeatures } from '../../protocols/delivery/features.js'
import { groundWith } from './ground.js'

tap.setTimeout(240_000)

const ground = groundWith()
hasFeatures(ground)
delivers(ground)
