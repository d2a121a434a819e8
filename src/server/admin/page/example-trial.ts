// What the example page can ask of a trial cluster (`carillon cluster`), and the buttons that stop its nodes.
import { el, onClick, setDisabled, setText } from './dom.js'
import type { NodeModel } from './model.js'

/** Base URL of the node that served this page. A proxy may add a path. */
export const home = new URL('.', location.href).href.replace(/\/+$/, '')

export const isTrial = document.querySelector('main.trial') !== null

/** Sends a request to the trial cluster, which accepts it only from its own pages. Throws an error for the user. */
export const sendTrialRequest = async (action: 'stop' | 'respond', query: Record<string, string>): Promise<void> => {
  const url = `${home}/example/${action}?${new URLSearchParams(query)}`
  const response = await fetch(url, { method: 'POST' }).catch(() => undefined)
  if (!response) throw new Error('The node that served this page is restarting. Try again in a moment.')
  if (!response.ok) throw new Error((await response.json()).error.message)
}

/** How long the page may take to notice that a stopped node is down. */
const noticeMs = 3000

export interface StopButton {
  readonly root: HTMLButtonElement
  /** Says why the button is disabled. It is empty otherwise. */
  readonly obstacle: HTMLElement
  /** Shows the button, and makes it stop this node. Hides it for undefined. */
  setTarget(node: string | undefined): void
}

/**
 * All buttons that stop a node. They are disabled while a node is down, because the cluster needs its quorum. They
 * never stop the node that serves the page, because a reload would then fail.
 */
export class StopButtons {
  readonly #buttons: StopButton[] = []
  #clickedMs = Number.NEGATIVE_INFINITY
  #isWaiting = false
  #homeNode: string | undefined

  /** Creates a hidden button. `report` shows the user why a node was not stopped. */
  create(report: (problem: string) => void): StopButton {
    const root = el('button', { type: 'button', class: 'stop', hidden: '' })
    onClick(root, () => {
      this.#clickedMs = performance.now()
      this.#isWaiting = true
      this.#show()
      sendTrialRequest('stop', { node: root.value }).catch((error) => report(error.message))
    })

    const setTarget = (node: string | undefined): void => {
      root.value = node ?? ''
      root.hidden = !isTrial || node === undefined
      setText(root, `Stop ${root.value}`)
      this.#show()
    }
    const button = { root, obstacle: el('p', { class: 'obstacle hint' }), setTarget }
    this.#buttons.push(button)
    return button
  }

  /** `homeNode` is the name of the node that serves the page. */
  update(nodes: readonly NodeModel[], homeNode: string): void {
    const isNodeDown = nodes.some(({ phase }) => phase !== 'ready' && phase !== 'left')
    this.#isWaiting = isNodeDown || performance.now() < this.#clickedMs + noticeMs
    this.#homeNode = homeNode
    this.#show()
  }

  #show(): void {
    for (const { root, obstacle } of this.#buttons) {
      const text = root.hidden ? '' : this.#findObstacle(root.value)
      setText(obstacle, text)
      setDisabled(root, text !== '')
    }
  }

  /** Returns why a node cannot be stopped now, or an empty string. */
  #findObstacle(node: string): string {
    if (this.#isWaiting) return 'One node at a time: wait until all nodes are ready.'
    if (node === this.#homeNode) return 'This node serves the page. Reload the page to connect to another node.'
    return ''
  }
}
