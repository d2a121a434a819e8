// Gives a test its own node, so that it sees no messages of other tests.
import { createNode, type NodeOptions } from 'carillon'
import { onTestFinished } from 'vitest'

export async function startNode(options?: NodeOptions) {
  const node = await createNode(options)
  onTestFinished(() => node.close())
  return node
}
