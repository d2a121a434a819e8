import type { Metric } from '../messages.js'
import { bus } from './bus.js'

function simulate(name: string, label: string, usual: number) {
  let value = usual
  function next() {
    value = 0.9 * value + 0.2 * usual * Math.random()
    return Math.round(value)
  }
  let values = Array.from({ length: 24 }, next)
  function publish() {
    values = [...values.slice(1), next()]
    bus.publish(`metric:${name}`, { label, values } satisfies Metric).catch(console.error)
  }
  publish()
  setInterval(publish, 3000)
}

export function publishMetrics() {
  simulate('carts', 'Open carts', 85)
  simulate('orders', 'Orders', 340)
  simulate('visitors', 'Visitors', 1200)
}
