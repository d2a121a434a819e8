// When a revocation or purge on JetStream no longer waits for a node that has fallen silent.
import { ownOutageIsNoSilence, silentNodeIsOutwaited } from '../../../scenarios/jetstream-dead-nodes.js'
import { playAll } from '../../../scenarios/support/play.js'

playAll({ silentNodeIsOutwaited, ownOutageIsNoSilence })
