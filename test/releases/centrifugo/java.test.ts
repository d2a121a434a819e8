// Compares Carillon with Centrifugo, as centrifuge-java sees them.
import { compareServers } from './compare.js'

compareServers('java')
