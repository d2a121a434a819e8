import type pg from 'pg'
import { BusError } from '../../core/errors.js'

/** Loads the package `pg`. It is optional and needed only with `--tryton-listen`. Tests pass their own `load`. */
export const loadPg = async (load = (): Promise<{ default: typeof pg }> => import('pg')): Promise<typeof pg> => {
  try {
    return (await load()).default
  } catch (error) {
    const message = '--tryton-listen needs a package that is not installed: npm install pg'
    throw new BusError('bad_option', message, { cause: error })
  }
}
