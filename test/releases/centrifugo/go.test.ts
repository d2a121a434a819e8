// Compares Carillon with Centrifugo, as centrifuge-go sees them.
import { compareServers } from './compare.js'

compareServers('go')
