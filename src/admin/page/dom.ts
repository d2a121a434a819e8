// Small helpers with which the status page creates and updates its elements.
import type { Attributes } from './chart.js'
import type { Tone } from './format.js'
import type { PollerPorts } from './poller.js'
import type { PageTable } from './tables.js'

type Child = Node | string

export const setAttributes = (element: Element, attributes: Attributes): void => {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === undefined || value === false) element.removeAttribute(name)
    else element.setAttribute(name, value === true ? '' : String(value))
  }
}

/** Creates an element. Its strings become text, never HTML. */
export const el = <Name extends keyof HTMLElementTagNameMap>(
  name: Name,
  attributes: Attributes = {},
  ...children: readonly Child[]
): HTMLElementTagNameMap[Name] => {
  const element = document.createElement(name)
  setAttributes(element, attributes)
  element.append(...children)
  return element
}

export const svg = <Name extends keyof SVGElementTagNameMap>(
  name: Name,
  attributes: Attributes = {},
  ...children: readonly Child[]
): SVGElementTagNameMap[Name] => {
  const element = document.createElementNS('http://www.w3.org/2000/svg', name)
  setAttributes(element, attributes)
  element.append(...children)
  return element
}

/** Returns the element with this id. Throws if it is missing. */
export const elementById = <E extends Element = HTMLElement>(id: string): E => {
  const found = document.getElementById(id)
  if (!found) throw new Error(`there is no #${id}`)
  return found as unknown as E
}

/**
 * Sets an element's text only if it has changed. Otherwise screen readers would repeat it, and the user's selection
 * would be lost.
 */
export const setText = (element: Element, text: string): void => {
  if (element.textContent !== text) element.textContent = text
}

export const setTone = (element: Element, tone: Tone): void => {
  element.classList.remove('good', 'warn', 'bad')
  if (tone !== '') element.classList.add(tone)
}

export const setMessage = (element: Element, text: string, tone: Tone = ''): void => {
  setText(element, text)
  setTone(element, tone)
}

/** Sets the text of each cell in a table row, except for the first cell, which is the row's heading. */
export const setCells = (row: HTMLTableRowElement, texts: readonly string[]): void => {
  for (const [i, cell] of [...row.cells].slice(1).entries()) setText(cell, texts[i] ?? '')
}

/** Returns a table element, or the empty string if there are no rows. The first cell of each row is its heading. */
export const drawTable = (caption: string, { head, rows }: PageTable): Child => {
  const drawCell = (text: string, i: number): Child =>
    i === 0 ? el('th', { scope: 'row' }, text) : el('td', { 'data-title': head[i] }, text)
  const titles = el('thead', {}, el('tr', {}, ...head.map((title) => el('th', { scope: 'col' }, title))))
  const body = el('tbody', {}, ...rows.map((row) => el('tr', {}, ...row.map(drawCell))))
  return rows.length === 0 ? '' : el('table', { class: 'stacked' }, el('caption', {}, caption), titles, body)
}

/** Gives the poller the browser's `fetch`, clock and timers. Tests give it fakes instead. */
export const browserPorts = (token: () => string): PollerPorts => ({
  fetch: (url, request) => fetch(url, request),
  now: () => performance.now(),
  after: (ms, ring) => void setTimeout(ring, ms),
  isHidden: () => document.hidden,
  token,
})

/** What shows one item of a list: a DOM element, or an object that owns one. */
type ItemElement = Element | { readonly root: Element }

/**
 * Keeps a parent element's children in step with a list of items. Elements are reused by key, which preserves focus and
 * animations.
 */
export class Keyed<Item, V extends ItemElement> {
  readonly #parent: Element
  readonly #make: (item: Item) => V
  readonly #all = new Map<string, V>()

  constructor(parent: Element, make: (item: Item) => V) {
    this.#parent = parent
    this.#make = make
  }

  /** Shows the items in this order. An item with the same key as in the previous call keeps its element. */
  show(items: readonly Item[], keyOf: (item: Item) => string, draw: (view: V, item: Item, i: number) => void): void {
    const wanted = new Set(items.map(keyOf))
    for (const [key, view] of this.#all) {
      if (wanted.has(key)) continue
      createRoot(view).remove()
      this.#all.delete(key)
    }
    items.forEach((item, i) => {
      const view = this.#all.get(keyOf(item)) ?? this.#make(item)
      this.#all.set(keyOf(item), view)
      const [root, there = null] = [createRoot(view), this.#parent.children[i]]
      if (there !== root) this.#parent.insertBefore(root, there)
      draw(view, item, i)
    })
  }
}

const createRoot = (view: ItemElement): Element => (view instanceof Element ? view : view.root)
