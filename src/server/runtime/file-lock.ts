// An exclusive lock on a file, which ends with its process, even after SIGKILL.
//
// Node.js has no `flock`, and a process id means nothing in another container. So the holder listens on a Unix socket
// in the folder `FILE.lock`, and a socket that refuses connections is left from a dead process. Each process creates
// its own socket before it tests the other sockets. So if two processes start together, at most one gets the lock.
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

  // Windows has named pipes instead of Unix sockets. A pipe is exclusive, and vanishes with its process.
  if (process.platform === 'win32') {
    const name = createHash('sha256').update(file.toLowerCase()).digest('hex')
    try {
      await listen(`\\\\.\\pipe\\carillon-${name}`)
      return close
    } catch {
      return undefined
    }
  }

  await mkdir(`${file}.lock`, 0o700).catch((error) => {
    if (error.code !== 'EEXIST') throw error
  })
  const handle = await open(`${file}.lock`)
  const unlock = (): Promise<void> => close().then(() => handle.close())
  // The path of a socket is limited to about 100 bytes. Linux has a short name for any open folder.
  const folder = process.platform === 'linux' ? `/proc/self/fd/${handle.fd}` : `${file}.lock`
  const ownSocket = randomBytes(6).toString('hex')

  // Test the other sockets even if creating our own socket fails. On a full disk, the caller must still learn that the
  // file is locked.
  const listening = listen(join(folder, ownSocket))
  await listening.catch(() => {})
  try {
    const isLocked = await hasOtherOwner(folder, ownSocket)
    if (!isLocked) {
      await listening
      return unlock
    }
  } catch (error) {
    await unlock()
    throw error
  }
  await unlock()
  return undefined
}

/** True if a process listens on any socket in this folder but `ownSocket`. Removes the sockets of dead processes. */
const hasOtherOwner = async (folder: string, ownSocket: string): Promise<boolean> => {
  for (const other of await readdir(folder)) {
    if (other === ownSocket) continue
    if (await isListening(join(folder, other))) return true
    await rm(join(folder, other), { force: true })
  }
  return false
}

/**
 * True unless this socket is known to be left from a dead process. Throws if this user may not connect to the socket,
 * because a live socket and a dead socket then look the same.
 */
const isListening = async (path: string): Promise<boolean> => {
  const socket = connect(path)
  try {
    await once(socket, 'connect')
    socket.destroy()
    return true
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code === 'EACCES') throw error
    return code !== 'ECONNREFUSED' && code !== 'ENOENT'
  }
}
