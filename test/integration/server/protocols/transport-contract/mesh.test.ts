// Runs the contract of the transports on the mesh.
import { test } from 'tap'
import { mesh } from '../../../../support/backends.js'
import { checkTransports } from './contract.js'

test('every transport meets its contract on the mesh', (t) => checkTransports(t, mesh))
