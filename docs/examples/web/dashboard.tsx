import type { Bus } from 'carillon/client'
import type { Metric } from '../messages.js'
import { useLatest } from './hooks.js'

export function Dashboard({ bus }: { bus: Bus }) {
  const metrics = useLatest<Metric>(bus, 'metric:*')
  return (
    <div className="dashboard">
      {metrics.map(({ label, values }) => (
        <section className="card" key={label}>
          <h2>{label}</h2>
          <strong>{values.at(-1)?.toLocaleString()}</strong>
          <Sparkline values={values} />
        </section>
      ))}
    </div>
  )
}

function Sparkline({ values }: { values: number[] }) {
  const [low, high] = [Math.min(...values), Math.max(...values)]
  return (
    <svg viewBox={`0 0 ${values.length - 1} ${high - low || 1}`} preserveAspectRatio="none" aria-hidden="true">
      <polyline points={values.map((value, x) => `${x},${high - value}`).join(' ')} />
    </svg>
  )
}
