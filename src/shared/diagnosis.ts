// The findings that `carillon doctor` prints, for a cluster or for a Tryton site.

/**
 * One finding of the diagnostic command `carillon doctor`. An `error` must be fixed. A `warning` is a risk, or
 * something that could not be checked.
 */
export interface DoctorFinding {
  readonly state: 'ok' | 'warning' | 'error'
  readonly text: string
}

export const ok = (text: string): DoctorFinding => ({ state: 'ok', text })

export const failure = (text: string): DoctorFinding => ({ state: 'error', text })

export const warning = (text: string): DoctorFinding => ({ state: 'warning', text })

/** Names a peer address and its last error, as a part of a node's reason for not being ready. */
export const describeNoLink = ({ address, reason }: { readonly address: string; readonly reason: string }): string =>
  `no link with the node at ${address}: ${reason}`
