import { debianRelease } from './release.js'
import { database, password } from './site.js'

export const authorization = (session: string): string => `Session ${Buffer.from(session).toString('base64')}`

const call = async (
  endpoint: string,
  method: string,
  params: readonly unknown[],
  session?: string,
): Promise<unknown> => {
  const headers: { [name: string]: string } = { 'Content-Type': 'application/json' }
  if (session !== undefined) headers['Authorization'] = authorization(session)
  const body = JSON.stringify({ id: 1, method, params })
  const response = await fetch(endpoint, { method: 'POST', headers, body })
  if (!response.ok) throw new Error(`${method}: ${response.status}`)
  return ((await response.json()) as { result: unknown }).result
}

/** Logs in like any client. Returns the value for `Authorization: Session`. */
export const login = async (url: string, user = 'admin', { calls } = debianRelease): Promise<string> => {
  const [id, key] = (await call(`${url}/${database}/${calls}`, 'common.db.login', [
    user,
    { password },
    'en',
  ])) as readonly [number, string]
  return `${user}:${id}:${key}`
}

export const logout = async (url: string, session: string): Promise<void> => {
  await call(`${url}/${database}/`, 'common.db.logout', [], session)
}
