import { useSubscription } from 'carillon/react'

export function Dashboard() {
  const { messages } = useSubscription({ patterns: 'metric:*' }, { from: 'last', latestBy: 'channel' })
  const metrics = messages.map(({ message }) => message).sort((a, b) => a.label.localeCompare(b.label))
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
