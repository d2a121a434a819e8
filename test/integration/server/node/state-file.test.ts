// `--state-file` on a real disk, with nodes in this process. Signals and commands are in test/process.
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import files, { open } from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { Server } from 'node:net'
import { constants } from 'node:os'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { revocationLimits } from '../../../../src/core/channels/revocations.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { StateFile, saveLimits } from '../../../../src/server/node/state-file.js'
import { parseFile } from '../../../../src/server/node/state-journal.js'
import { lockFile } from '../../../../src/server/runtime/file-lock.js'
import type { Report } from '../../../../src/shared/report.js'
import { stopWallClock } from '../../../support/clock.js'
import { ask } from '../../../support/request.js'
import { scratchFolder } from '../../../support/scratch-folder.js'
import {
  agreed,
  embed,
  graceful,
  publish,
  reload,
  startNode,
  startNodes,
  type TestOptions,
} from '../../../support/test-nodes.js'
import { until, waitLimitMs } from '../../../support/until.js'

const channelRetention = ['v:*=newest:30d']
const limits = { core: { bootstrapMs: 50 } }

const start = async (t: Test, stateFile: string, more: TestOptions = {}) => {
  const node = await startNode(t, { stateFile, channelRetention, limits, ...more })
  await agreed([node])
  return node
}

test('an embedded node retains its last values across a restart, in a private file', async (t) => {
  const stateFile = join(scratchFolder(), 'state')
  writeFileSync(`${stateFile}.tmp`, 'the rest of a crash', { mode: 0o666 })
  const first = await embed(t, { stateFile, channelRetention })
  await first.publish('v:1', { n: 1 })
  await first.publish('plain', { n: 2 })
  await first.close()
  t.equal(statSync(stateFile).mode & 0o777, 0o600)
  const second = await embed(t, { stateFile, channelRetention })
  await second.whenReady()
  const { messages } = await second.history(['v:1', 'plain'], { from: 'last' })
  t.match(messages, { length: 1, 0: { channel: 'v:1', message: { n: 1 } } })
})

test('a node says so if its file is old enough to bring back a lifted ban, or its clock has gone back', async (t) => {
  const path = join(scratchFolder(), 'state')
  await (await start(t, path)).close()
  const { wallMs } = parseFile(readFileSync(path)).saved
  const clock = stopWallClock(t)
  const openAfter = async (ageMs: number): Promise<string> => {
    const reports: Report[] = []
    const file = new StateFile(path, (report) => reports.push(report))
    clock.ms = wallMs + ageMs
    await file.open()
    await file.close(false)
    return JSON.stringify(reports)
  }
  t.equal(await openAfter(revocationLimits.endedBanMs), '[]')
  t.match(await openAfter(revocationLimits.endedBanMs + 1), /state_file_age.*lifted bans may return/)
  t.equal(await openAfter(-coreDefaults.clockToleranceMs), '[]')
  t.match(await openAfter(-coreDefaults.clockToleranceMs - 1), /state_file_age.*the clock has gone back/)
})

test('a file that another program changes under a running node is written anew', async (t) => {
  const changes: Record<string, (path: string, backup: Buffer) => void> = {
    'a backup is copied over it': (path, backup) => writeFileSync(path, backup),
    'it is overwritten at the same length': (path) => writeFileSync(path, Buffer.alloc(statSync(path).size)),
    'it is deleted': (path) => rmSync(path),
  }
  for (const [name, change] of Object.entries(changes)) {
    const stateFile = join(scratchFolder(), 'state')
    const node = await start(t, stateFile)
    const save = async (channel: string): Promise<void> => {
      await publish(node, channel, {})
      await until('the value is saved', () => node.stateFile?.flush(waitLimitMs))
    }
    await save('v:1')
    const backup = readFileSync(stateFile)
    await save('v:2')
    // File times have the resolution of the kernel's tick.
    const savedMs = statSync(stateFile).mtimeMs
    await until('the clock has moved on', () => Date.now() > savedMs + 20)
    change(stateFile, backup)
    await save('v:3')
    await node.close()

    const next = await embed(t, { stateFile, channelRetention })
    await next.whenReady()
    t.equal((await next.history(['v:1', 'v:2', 'v:3'], { from: 'last' })).messages.length, 3, name)
  }
})

test('a file that cannot be used stops the start, and stays as it is', async (t) => {
  const folder = scratchFolder()
  const stateFile = join(folder, 'state')
  const node = await start(t, stateFile, { secret: 'a'.repeat(32) })
  await publish(node, 'v:1', {})
  t.ok(await node.stateFile?.flush(waitLimitMs))
  symlinkSync(stateFile, join(folder, 'link'))
  for (const name of ['state', 'link'])
    await t.rejects(start(t, join(folder, name)), { code: 'bad_option', message: /state is in use by another node/ })
  await node.close()
  const content = readFileSync(stateFile)
  await t.rejects(start(t, stateFile, { cluster: 'other' }), /belongs to the cluster "carillon", not "other"/)
  t.strictSame(readFileSync(stateFile), content)
  writeFileSync(stateFile, content.subarray(0, -1))
  const { ino } = statSync(stateFile)
  await t.rejects(embed(t, { stateFile }), { code: 'bad_option', message: /state file .*state is damaged/ })
  t.strictSame([readFileSync(stateFile), statSync(stateFile).ino], [content.subarray(0, -1), ino])
  for (const path of [folder, `${folder}/missing/`]) await t.rejects(start(t, path), /is a folder or a device: let/)
  await t.rejects(start(t, join(stateFile, 'state')), /ENOTDIR.*the path is invalid/)
  symlinkSync(join('no', 'state'), join(folder, 'dangling'))
  await t.rejects(start(t, join(folder, 'dangling')), /no.state cannot be used/)
  await t.rejects(start(t, join(folder, 'no', 'state')), /cannot be used .*ENOENT.*create the folder/)
  writeFileSync(stateFile, content)
  await t.resolves(start(t, stateFile, { secret: 'b'.repeat(32) }), 'another secret does not make another cluster')
})

test('at most one of several concurrent callers gets the lock, also at a long path', async (t) => {
  const file = join(scratchFolder(), 'x'.repeat(200))
  const unlocks = (await Promise.all([1, 2, 3].map(() => lockFile(file)))).filter((each) => each !== undefined)
  t.ok(unlocks.length <= 1)
  await unlocks[0]?.()
  const unlock = await lockFile(file)
  t.equal(await lockFile(file), undefined)
  await unlock?.()
  t.strictSame(readdirSync(`${file}.lock`), [])
})

test('a failing disk is reported once, the node keeps serving, and saves again later', async (t) => {
  const stateFile = join(scratchFolder(), 'state')
  const node = await start(t, stateFile)
  const reports = t.capture(node, 'report')
  const failing = async () =>
    /^carillon_state_file_failing (\d)/m.exec((await ask(node.url, 'GET', '/metrics')).text)?.[1]
  t.ok(await node.stateFile?.flush(waitLimitMs))
  rmSync(stateFile)
  mkdirSync(stateFile)
  await publish(node, 'v:1', { text: 'unsaved' })
  t.strictSame(
    [await node.stateFile?.flush(waitLimitMs), await node.stateFile?.flush(waitLimitMs), await failing()],
    [false, false, '1'],
  )
  t.match(node.status(), { ready: true, warnings: [/state cannot be saved .*EISDIR.*something is in its way/] })
  t.throws(() => statSync(`${stateFile}.tmp`), 'the incomplete file takes no space')
  rmSync(stateFile, { recursive: true })
  await until('the node saves by itself', () => node.status().warnings === undefined)
  t.match(readFileSync(stateFile, 'latin1'), 'unsaved')
  t.equal(await failing(), '0')
  t.strictSame(
    reports().map(({ args }) => args[0].event),
    ['state_not_saved', 'state_saved'],
  )
})

type Call = 'mkdir' | 'listen' | 'readFile' | 'write' | 'fsync' | 'fsync of a folder' | 'rename'
type Code = keyof typeof constants.errno | 'ERR_FS_FILE_TOO_LARGE'

/** Makes a call of the file system fail, until the test ends or the returned function is called. */
const inject = async (t: Test, call: Call, code: Code): Promise<() => void> => {
  const errno = -(constants.errno[code as keyof typeof constants.errno] ?? 0)
  const name = code === 'EDQUOT' ? 'UNKNOWN' : code
  const error = Object.assign(new Error(`${name}, ${call}`), { code: name, errno, syscall: call.split(' ')[0] })
  const handle = await open(process.execPath)
  await handle.close()
  const handles = Object.getPrototypeOf(handle)
  const { sync } = handles
  const { listen } = Server.prototype
  const replace = (target: object, changed: object): (() => void) => {
    const before = Object.fromEntries(Object.keys(changed).map((key) => [key, Reflect.get(target, key)]))
    const assign = (methods: object): void => {
      Object.assign(target, methods)
      syncBuiltinESMExports()
    }
    assign(changed)
    t.teardown(() => assign(before))
    return () => assign(before)
  }
  if (call === 'listen')
    return replace(Server.prototype, {
      listen(this: Server, ...args: [{ path?: string }]) {
        if (!args[0]?.path) return listen.apply(this, args)
        process.nextTick(() => this.emit('error', error))
        return this
      },
    })
  if (call.startsWith('fsync'))
    return replace(handles, {
      async sync(this: typeof handle) {
        return (await this.stat()).isFile() === (call === 'fsync') ? Promise.reject(error) : sync.call(this)
      },
    })
  return replace(call === 'write' ? handles : files, { [call]: () => Promise.reject(error) })
}

/** Returns the path of a state file that has the value `v:1`. */
const savedFile = async (t: Test): Promise<string> => {
  const stateFile = join(scratchFolder(), 'state')
  const node = await start(t, stateFile)
  await publish(node, 'v:1', { text: 'saved' })
  await node.close()
  return stateFile
}

const copyOf = (stateFile: string): string => {
  const copy = join(scratchFolder(), 'state')
  writeFileSync(copy, readFileSync(stateFile))
  return copy
}

// test/interop/packaging/mounts.test.ts has the cases that a real mount can produce.
test('a location where saving can never work stops the start, with its cause and remedy', async (t) => {
  const saved = await savedFile(t)
  const cases: readonly (readonly [Call, Code, RegExp])[] = [
    ['listen', 'EPERM', /lacks Unix sockets.*use a local disk/],
    ['listen', 'ENOTSUP', /lacks Unix sockets/],
    ['listen', 'EINVAL', /lacks Unix sockets/],
    ['listen', 'ENOSYS', /lacks Unix sockets/],
    ['fsync', 'EINVAL', /or fsync: use a local disk/],
    ['listen', 'EACCES', /lacks permission.*chown/],
    ['rename', 'EPERM', /lacks permission/],
    ['rename', 'EBUSY', /mount its folder instead/],
    ['mkdir', 'EROFS', /read-only: mount a writable volume/],
    ['mkdir', 'EMFILE', /ulimit/],
    // A node that started without its file would admit banned users, and then overwrite their bans.
    ['readFile', 'EIO', /the disk is failing/],
    ['readFile', 'ERR_FS_FILE_TOO_LARGE', /at most 2 GiB: move it away/],
  ]
  for (const [call, code, message] of cases) {
    const stateFile = copyOf(saved)
    const repair = await inject(t, call, code)
    await t.rejects(start(t, stateFile), { code: 'bad_option', message }, `${call} ${code}`)
    repair()
    t.strictSame(readFileSync(stateFile), readFileSync(saved))
    t.notOk(existsSync(`${stateFile}.tmp`))
  }
})

test('a node starts on a full or failing disk, names the cause, and saves once the disk works', async (t) => {
  const saved = await savedFile(t)
  const cases: readonly (readonly [Call, Code, RegExp])[] = [
    ['mkdir', 'ENOSPC', /the disk is full/],
    ['listen', 'EDQUOT', /quota is used up/],
    ['write', 'ENOSPC', /the disk is full/],
    ['write', 'EFBIG', /ulimit/],
    ['fsync', 'EIO', /the disk is failing/],
    ['fsync of a folder', 'EIO', /the disk is failing/],
    ['rename', 'ESTALE', /mount it again/],
  ]
  for (const [call, code, message] of cases) {
    const stateFile = copyOf(saved)
    const repair = await inject(t, call, code)
    const node = await start(t, stateFile)
    await publish(node, 'v:2', { text: 'later' })
    t.equal(await node.stateFile?.flush(waitLimitMs), false, `${call} ${code}`)
    t.match(node.status().warnings, [message])
    repair()
    t.ok(await node.stateFile?.flush(waitLimitMs))
    t.match(readFileSync(stateFile, 'latin1'), /saved.*later/s)
    t.equal(await lockFile(stateFile), undefined, 'the node holds the lock')
    await node.close()
  }
})

test('a node that could not create its lock leaves the files of another node alone', async (t) => {
  const stateFile = await savedFile(t)
  const content = readFileSync(stateFile)
  const unlock = await lockFile(stateFile)
  t.teardown(() => unlock?.())
  writeFileSync(`${stateFile}.tmp`, 'foreign')
  await inject(t, 'listen', 'ENOSPC')
  await t.rejects(start(t, stateFile), /in use by another node/)
  const repair = await inject(t, 'mkdir', 'EIO')
  const node = await start(t, stateFile)
  repair()
  t.equal(await node.stateFile?.flush(waitLimitMs), false)
  t.match(node.status().warnings, [/in use by another node/])
  t.strictSame([readFileSync(stateFile), readFileSync(`${stateFile}.tmp`, 'utf8')], [content, 'foreign'])
})

test('a file system that cannot sync a folder is good enough', async (t) => {
  await inject(t, 'fsync of a folder', 'EINVAL')
  const node = await start(t, await savedFile(t))
  t.ok(await node.stateFile?.flush(waitLimitMs))
})

test('a node writes no file that is too large to be read again', async (t) => {
  const stateFile = await savedFile(t)
  t.intercept(saveLimits, 'maxFileBytes', { value: 2000 })
  const node = await start(t, stateFile)
  await publish(node, 'v:2', { text: 'x'.repeat(2000) })
  t.equal(await node.stateFile?.flush(waitLimitMs), false)
  t.match(node.status().warnings, [/would exceed 2 GiB: store fewer last values/])
  await node.close()
  await t.resolves(start(t, stateFile))
})

test('a flush waits for fsync, but not for a disk that hangs', async (t) => {
  const stateFile = join(scratchFolder(), 'state')
  const node = await start(t, stateFile)
  t.ok(await node.stateFile?.flush(waitLimitMs))
  const handle = await open(stateFile)
  await handle.close()
  let resume = (): void => {}
  const hang = new Promise<void>((resolve) => {
    resume = resolve
  })
  t.capture(Object.getPrototypeOf(handle), 'sync', () => hang)
  await publish(node, 'v:1', {})
  t.equal(await node.stateFile?.flush(100), false)
  resume()
  t.equal(await node.stateFile?.flush(waitLimitMs), true)
})

test('a reload does not change the path of the state file', async (t) => {
  const folder = scratchFolder()
  const node = await start(t, join(folder, 'a'))
  await reload(node, { channelRetention, stateFile: join(folder, 'b') })
  await node.close()
  t.strictSame(readdirSync(folder).sort(), ['a', 'a.lock'])
})

test('without a file, the last member to stop logs what it discards', async (t) => {
  // Each node must have time to see the others go on without it.
  const nodes = await startNodes(t, 3, { channelRetention, ...graceful })
  const reports = nodes.map((node) => t.capture(node, 'report'))
  for (const node of nodes) await publish(node, `v:${node.name}`, {})
  for (const node of nodes) await node.close()
  const discarded = reports.map((each) =>
    each().flatMap(({ args: [one] }) => (one.event === 'state_discarded' ? [one.detail] : [])),
  )
  t.strictSame(discarded.slice(0, 2), [[], []])
  t.match(discarded[2], [{ last_values: 3, revocations: 0, remedy: /--state-file/ }])
})
