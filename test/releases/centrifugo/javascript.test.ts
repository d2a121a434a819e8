// Compares Carillon with Centrifugo, as centrifuge-js sees them.
import { compareServers } from './compare.js'

compareServers('javascript')
