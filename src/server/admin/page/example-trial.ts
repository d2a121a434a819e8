// What the example page can ask of a trial cluster (`carillon cluster`), and the buttons that stop its nodes.
import { el, setText } from './dom.js'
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
  /** Shows the button, and makes it stop this node. */
  setTarget(node: string): void
}

/** All buttons that stop a node. They are disabled while a node is down, because the cluster needs its quorum. */
export class StopButtons {
  readonly #buttons: HTMLButtonElement[] = []
  #clickedMs = Number.NEGATIVE_INFINITY

  /** Creates a hidden button. `report` shows the user why a node was not stopped. */
  create(report: (problem: string) => void): StopButton {
    const root = el('button', { type: 'button', class: 'stop', hidden: '' })
    root.addEventListener('click', () => {
      this.#clickedMs = performance.now()
      this.#disable(true)
      sendTrialRequest('stop', { node: root.value }).catch((error) => report(error.message))
    })
    this.#buttons.push(root)

    const setTarget = (node: string): void => {
      root.value = node
      root.hidden = !isTrial
      setText(root, `Stop ${node}`)
    }
    return { root, setTarget }
  }

  update(nodes: readonly NodeModel[]): void {
    const isNodeDown = nodes.some(({ phase }) => phase !== 'ready' && phase !== 'left')
    this.#disable(isNodeDown || performance.now() < this.#clickedMs + noticeMs)
  }

  #disable(isDisabled: boolean): void {
    for (const button of this.#buttons) {
      button.disabled = isDisabled
      button.title = isDisabled ? 'One node at a time: wait until all nodes are ready.' : ''
    }
  }
}
