// Live cursors without React. It keeps one element for each user, and removes it after five seconds without a movement.
import type { Bus } from 'carillon/client'
import { createCursorSender, type Position } from './cursor-sender.js'

/** Returns a function that stops sharing. `board` needs the styles `position: relative` and `overflow: hidden`. */
export function shareCursors(bus: Bus, channel: string, userId: string, board: HTMLElement) {
  const send = createCursorSender(bus, channel)
  function onPointerMove({ clientX, clientY }: PointerEvent) {
    const { left, top } = board.getBoundingClientRect()
    send({ x: Math.round(clientX - left), y: Math.round(clientY - top) })
  }
  board.addEventListener('pointermove', onPointerMove)

  const cursors = new Map<string, { element: HTMLElement; timer: number }>()
  function remove(user: string) {
    cursors.get(user)?.element.remove()
    cursors.delete(user)
  }

  const subscription = bus.subscribe<Position>(channel, (event) => {
    // A gap needs no handling, because the next position replaces the missed ones.
    if (event.type === 'gap' || !event.sender || event.sender === userId) return
    const { x, y } = event.message
    if (![x, y].every(Number.isFinite)) return // They come from another user's browser.
    const known = cursors.get(event.sender)
    clearTimeout(known?.timer)
    const element = known?.element ?? board.appendChild(createCursor(event.sender))
    element.style.translate = `${x}px ${y}px`
    cursors.set(event.sender, { element, timer: window.setTimeout(remove, 5000, event.sender) })
  })

  return () => {
    board.removeEventListener('pointermove', onPointerMove)
    void subscription.close()
    for (const user of cursors.keys()) remove(user)
  }
}

function createCursor(user: string) {
  const element = document.createElement('span')
  element.textContent = `↖ ${user}`
  element.style.cssText = 'position: absolute; left: 0; top: 0; pointer-events: none'
  element.style.transition = 'translate 100ms linear'
  return element
}
