export type Cells = readonly (string | number)[]

/** Aligns rows in columns. Numbers are aligned to the right. */
export const tableOf = (head: readonly string[], rows: readonly Cells[]): readonly string[] => {
  const texts = rows.map((row) => row.map(String))
  const widths = head.map((title, i) => Math.max(title.length, ...texts.map((row) => (row[i] ?? '').length)))
  const numeric = head.map((_, i) => texts.every((row) => /^[\d.,-]*$/.test(row[i] ?? '')))
  const line = (cells: readonly string[]): string =>
    cells
      .map((cell, i) => (numeric[i] ? cell.padStart(widths[i] ?? 0) : cell.padEnd(widths[i] ?? 0)))
      .join('  ')
      .trimEnd()
  return [head, ...texts].map(line)
}

/** Formats a whole number with thousands separators. */
export const whole = (value: number): string => Math.round(value).toLocaleString('en-US')
