import { tableOf } from '../src/cli/table.js'

/** Results of one measurement by name. */
export type Row = { readonly [name: string]: number }

const short = (value: number): string => `${Math.abs(value) < 1000 ? Number(value.toPrecision(3)) : Math.round(value)}`

/** Prints a table with three digits of each number. */
export const printRows = (title: string, rows: readonly Row[]): void => {
  const names = Object.keys(rows[0] ?? {})
  const table = tableOf(
    names,
    rows.map((row) => names.map((name) => short(row[name] ?? Number.NaN))),
  )
  console.log(['', title, ...table].join('\n'))
}
