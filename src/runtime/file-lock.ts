// An exclusive lock on a file, which ends with its process, even after SIGKILL.
//
// Node.js has no `flock`, and a process id means nothing in another container. So the holder listens on a Unix socket
// in the folder `FILE.lock`, and a socket that refuses connections is left from a dead process. Each process creates
// its own socket before it tests the others, so of two that start together, at most one gets the lock.
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdir, open, readdir, rm } from 'node:fs/promises'
import { connect, createServer } from 'node:net'
import { join } from 'node:path'

/**
 * Locks the file with this absolute path. Returns the function that unlocks it, or undefined if it is locked already.
 */
export const lockFile = async (file: string): Promise<(() => Promise<void>) | undefined> => {
  const server = createServer((socket) => socket.destroy()).unref()
  const listen = (path: string) => once(server.listen({ path, exclusive: true }), 'listening')
  const close = (): Promise<void> => new Promise((resolve) => server.close(() => resolve()))
  // Windows has named pipes instead, which are exclusive and vanish with their process.
  const pipe = `\\\\.\\pipe\\carillon-${createHash('sha256').update(file.toLowerCase()).digest('hex')}`
  if (process.platform === 'win32') return (await listen(pipe).catch(() => undefined)) && close
  await mkdir(`${file}.lock`, 0o700).catch((error) => error.code === 'EEXIST' || Promise.reject(error))
  const handle = await open(`${file}.lock`)
  const unlock = (): Promise<void> => close().then(() => handle.close())
  // The path of a socket is limited to about 100 bytes. Linux has a short name for any open folder.
  const folder = process.platform === 'linux' ? `/proc/self/fd/${handle.fd}` : `${file}.lock`
  const own = randomBytes(6).toString('hex')
  const fail = (error: unknown): Promise<never> => unlock().then(() => Promise.reject(error))
  const listening = listen(join(folder, own))
  // Test the others even if that fails. On a full disk, the caller must still learn that the file is locked.
  await listening.catch(() => {})
  for (const other of await readdir(folder).catch(fail)) {
    if (other === own) continue
    if (await isListening(join(folder, other)).catch(fail)) return unlock().then(() => undefined)
    await rm(join(folder, other), { force: true }).catch(fail)
  }
  return listening.then(() => unlock, fail)
}

/** Throws if this user may not connect, because the socket may then just as well be left from a dead process. */
const isListening = (path: string): Promise<boolean> => {
  const socket = connect(path)
  const isAlive = (error: NodeJS.ErrnoException) =>
    error.code === 'EACCES' ? Promise.reject(error) : !['ECONNREFUSED', 'ENOENT'].includes(error.code ?? '')
  return once(socket, 'connect').then(() => Boolean(socket.destroy()), isAlive)
}
