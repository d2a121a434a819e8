/** `string-end.wat` in compiled form. If the source changes, test/json/string-end.test.ts shows the new text. */
export const compiled = [
  'AGFzbQEAAAABBwFgAn9/AX8DAgEABQQBAQMDBxECBm1lbW9yeQIABGZpbmQAAArXAgHUAgIHewJ/QR/9DyEGQSL9DyEHQdwA/Q8hCAJAA0Ag',
  'ASAAa0HAAEgNASAA/QAAACIFIAb9KiAFIAf9I/1QIAUgCP0j/VAhAyAFIAL9UCEEIAD9AAAQIgUgBv0qIAUgB/0j/VAgBSAI/SP9UCAD/VAh',
  'AyAFIAT9UCEEIAD9AAAgIgUgBv0qIAUgB/0j/VAgBSAI/SP9UCAD/VAhAyAFIAT9UCEEIAD9AAAwIgUgBv0qIAUgB/0j/VAgBSAI/SP9UCAD',
  '/VAhAyAFIAT9UCEEIAP9Uw0BIAQhAiAAQcAAaiEADAALCwNAIAD9AAAAIgUgBv0qIAUgB/0j/VAgBSAI/SP9UP1kIQkgASAAayIKQRBIBEAg',
  'CUF/IAp0ciEJCyAJRQRAIAIgBf1QIQIgAEEQaiEADAELCyAAIAloaiAC/WQgBf1kQQAgCWsgCXFBAWtxckVFQR90cgs=',
].join('')

const quote = 0x22
const backslash = 0x5c

/** The module has memory for the shared read buffer and for `scratch`, each of this size. */
const sharedBytes = 64 * 1024
/** Memory after the shared read buffer, for bytes from other buffers. */
const scratchBytes = 64 * 1024
/** Shorter texts are searched in place, which is faster than copying them. */
const copyMinBytes = 96

const signBit = 1 << 31

interface Finder {
  readonly memory: ArrayBuffer
  find(from: number, to: number): number
}

/** The part of `WebAssembly` that is used here. Node's types do not include it. */
interface Compiler {
  readonly Module: new (bytes: Uint8Array) => object
  readonly Instance: new (
    module: object,
  ) => { readonly exports: Pick<Finder, 'find'> & { readonly memory: { readonly buffer: ArrayBuffer } } }
}

const plainFinder = (): Finder => {
  const bytes = Buffer.allocUnsafeSlow(sharedBytes + scratchBytes)
  return { memory: bytes.buffer, find: (from, to) => walk(bytes, from, to) }
}

/** Falls back to JavaScript if WebAssembly (`--jitless`), its vectors or enough address space are missing. */
const makeFinder = (): Finder => {
  try {
    const { Instance, Module } = (globalThis as unknown as { readonly WebAssembly: Compiler }).WebAssembly
    const { memory, find } = new Instance(new Module(Buffer.from(compiled, 'base64'))).exports
    return { memory: memory.buffer, find }
  } catch {
    return plainFinder()
  }
}

/** Searches byte by byte. Returns the same as `findStringEnd`. */
export const walk = (bytes: Buffer, from: number, to: number): number => {
  let high = 0
  let at = from
  for (; at < to; at++) {
    const code = bytes[at] ?? 0
    if (code < 0x20 || code === quote || code === backslash) break
    high |= code
  }
  return high < 0x80 ? at : at | signBit
}

/** Returns the index without the sign bit that `findStringEnd` may set. */
export const placeOf = (found: number): number => found & ~signBit

const { memory, find } = makeFinder()

/** The read buffer of all connections. Its bytes are valid until the next read: use or copy them at once. */
export const shared = Buffer.from(memory, 0, sharedBytes)

const scratch = Buffer.from(memory, sharedBytes, scratchBytes)

/** The reader whose bytes are in the scratch memory, and their range in its text. */
let user = 0
let from = 0
let to = 0
let users = 0

/** Returns a number for a new reader of these bytes; 0 for the shared buffer, whose bytes need no copy. */
export const userOf = (bytes: Buffer): number => (bytes === shared ? 0 : ++users)

/** Copies the bytes from `at` on to the scratch memory, unless they are there already. */
const copyToScratch = (bytes: Buffer, by: number, at: number, end: number): void => {
  if (user === by && at >= from && at < to) return
  user = by
  from = at
  to = at + bytes.copy(scratch, 0, at, Math.min(end, at + scratchBytes))
}

const findInCopy = (bytes: Buffer, start: number, end: number, by: number): number => {
  if (end - start < copyMinBytes) return walk(bytes, start, end)
  let high = 0
  for (let at = start; at < end; at = to) {
    copyToScratch(bytes, by, at, end)
    const base = sharedBytes - from
    const found = find(base + at, base + Math.min(to, end))
    high |= found & signBit
    const place = placeOf(found) - base
    if (place < Math.min(to, end)) return place | high
  }
  return end | high
}

/**
 * Returns the index of the next quote, backslash or control character in a JSON string, or `end`.
 * The sign bit is set if a byte outside ASCII precedes it; see `placeOf`.
 * `by` is the number from `userOf`. The bytes must not change while it is in use.
 */
export const findStringEnd = (bytes: Buffer, start: number, end: number, by: number): number =>
  by === 0 ? find(start, end) : findInCopy(bytes, start, end, by)
