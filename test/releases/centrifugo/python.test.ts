// Compares Carillon with Centrifugo, as centrifuge-python sees them.
import { compareServers } from './compare.js'

compareServers('python')
