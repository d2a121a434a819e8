// Lets plain clients reach a node that speaks TLS.
import { Authority } from './certificates.js'
import { NodeClient, portOf } from './node-client.js'
import { scratchFolder } from './scratch-folder.js'
import { TcpProxy } from './tcp-proxy.js'
import { startNode, type Teardown, type TestOptions } from './test-nodes.js'

/** Starts a node with a certificate, and returns a client that reaches it through a proxy that adds TLS. */
export const overTls = async (t: Teardown, options: TestOptions = {}): Promise<NodeClient> => {
  const { cert, key } = new Authority(scratchFolder(), 'ca').issue('node')
  const node = await startNode(t, { ...options, tlsCert: cert, tlsKey: key })
  const proxy = await TcpProxy.open(t, true)
  proxy.lay(portOf(node))
  return new NodeClient(t, node, proxy.port)
}
