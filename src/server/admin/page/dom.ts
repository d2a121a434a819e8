// Small helpers with which the status page creates and updates its elements.
import type { Attributes } from './chart.js'
import type { Tone } from './format.js'
import type { PollerPorts } from './poller.js'
import type { PageTable } from './tables.js'

type Child = Node | string

/** Sets an element's attributes, except for undefined ones, and appends its children. */
const fill = <E extends Element>(element: E, attributes: Attributes, children: readonly Child[]): E => {
  for (const [name, value] of Object.entries(attributes))
    if (value !== undefined) element.setAttribute(name, String(value))
  element.append(...children)
  return element
}

/** Creates an element. Children that are strings are inserted as text, never as HTML. */
export const el = <Name extends keyof HTMLElementTagNameMap>(
  name: Name,
  attributes: Attributes = {},
  ...children: readonly Child[]
): HTMLElementTagNameMap[Name] => fill(document.createElement(name), attributes, children)

export const svg = (name: keyof SVGElementTagNameMap, attributes: Attributes, ...children: readonly Child[]): Element =>
  fill(document.createElementNS('http://www.w3.org/2000/svg', name), attributes, children)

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

/** Sets an element's text, and the class that gives it the colour of this tone. */
export const setMessage = (element: Element, text: string, tone: Tone = ''): void => {
  setText(element, text)
  element.classList.remove('good', 'warn', 'bad')
  if (tone !== '') element.classList.add(tone)
}

/** Disables or enables a button. Unlike the attribute `disabled`, this leaves the keyboard's focus on the button. */
export const setDisabled = (button: Element, isDisabled: boolean): void => {
  button.ariaDisabled = String(isDisabled)
}

/** Calls `act` at each click on a button, unless `setDisabled` has disabled it. */
export const onClick = (button: Element, act: () => unknown): void =>
  button.addEventListener('click', () => button.ariaDisabled !== 'true' && act())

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
  after: (ms, ring) => {
    setTimeout(ring, ms)
  },
  isHidden: () => document.hidden,
  token,
})

const keyOf = (node: Node): string => `${node.nodeName} ${node instanceof Element && node.getAttribute('data-key')}`

/**
 * Updates the children of `parent` to match `target`. An existing child with the same tag and `data-key` as a wanted
 * child is modified rather than replaced, which preserves the focus, the user's selection, animations and event
 * listeners.
 */
export const showChildren = (parent: Element, target: readonly Node[]): void => {
  const unused = new Set(parent.childNodes)
  const children = target.map((node) => {
    const old = [...unused].find((each) => keyOf(each) === keyOf(node))
    if (!old) return node
    unused.delete(old)
    return update(old, node)
  })
  for (const old of unused) old.remove()
  const focused = document.activeElement
  for (const [i, child] of children.entries())
    if (parent.childNodes[i] !== child) parent.insertBefore(child, parent.childNodes[i] ?? null)
  // An element loses the focus when it moves.
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true })
}

/** Changes the DOM node `old` in place, so that it has the attributes, children or text of `target`. Returns `old`. */
const update = (old: Node, target: Node): Node => {
  if (old instanceof Element && target instanceof Element) {
    for (const name of old.getAttributeNames()) if (!target.hasAttribute(name)) old.removeAttribute(name)
    for (const { name, value } of target.attributes) old.setAttribute(name, value)
    showChildren(old, [...target.childNodes])
  } else if (old.nodeValue !== target.nodeValue) old.nodeValue = target.nodeValue
  return old
}
