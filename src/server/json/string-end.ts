// Finds the end of a JSON string with WebAssembly SIMD, 64 bytes at a time. Most bytes of a payload are inside strings,
// so this search dominates the time that `JsonReader` takes. All sockets read into a buffer inside the WebAssembly
// memory, so most input can be searched without being copied.
import { missing } from '../../shared/missing.js'

/** The WebAssembly module compiled from `string-end.wat`, in base64. `npm run record` rewrites it. */
const compiled = [
  'AGFzbQEAAAABBwFgAn9/AX8DAgEABQQBAQMDBxECBm1lbW9yeQIABGZpbmQAAArXAgHUAgIHewJ/QR/9DyEGQSL9DyEHQdwA/Q8hCAJAA0Ag',
  'ASAAa0HAAEgNASAA/QAAACIFIAb9KiAFIAf9I/1QIAUgCP0j/VAhAyAFIAL9UCEEIAD9AAAQIgUgBv0qIAUgB/0j/VAgBSAI/SP9UCAD/VAh',
  'AyAFIAT9UCEEIAD9AAAgIgUgBv0qIAUgB/0j/VAgBSAI/SP9UCAD/VAhAyAFIAT9UCEEIAD9AAAwIgUgBv0qIAUgB/0j/VAgBSAI/SP9UCAD',
  '/VAhAyAFIAT9UCEEIAP9Uw0BIAQhAiAAQcAAaiEADAALCwNAIAD9AAAAIgUgBv0qIAUgB/0j/VAgBSAI/SP9UP1kIQkgASAAayIKQRBIBEAg',
  'CUF/IAp0ciEJCyAJRQRAIAIgBf1QIQIgAEEQaiEADAELCyAAIAloaiAC/WQgBf1kQQAgCWsgCXFBAWtxckVFQR90cgs=',
].join('')

const quote = 0x22
const backslash = 0x5c

/** The size of the sockets' shared read buffer, which lies at the start of the WebAssembly module's memory. */
const sharedBytes = 64 * 1024
/**
 * The size of the scratch area in the module's memory, into which bytes from other buffers are copied for the search.
 */
const scratchBytes = 64 * 1024
/**
 * A text shorter than this is searched in JavaScript, which is faster than copying the text into WebAssembly memory.
 */
const minCopyBytes = 96

const signBit = 1 << 31

interface Finder {
  readonly memory: ArrayBuffer
  find(from: number, to: number): number
}

/** The part of the `WebAssembly` global that this file uses. The type definitions of Node.js do not declare it. */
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

/**
 * Loads the WebAssembly search. Falls back to JavaScript if WebAssembly (`--jitless`), SIMD or enough address space is
 * unavailable.
 */
const createFinder = (): Finder => {
  try {
    const { Instance, Module } = (globalThis as unknown as { readonly WebAssembly: Compiler }).WebAssembly
    const { memory, find } = new Instance(new Module(Buffer.from(compiled, 'base64'))).exports
    return { memory: memory.buffer, find }
  } catch {
    return plainFinder()
  }
}

/** The JavaScript version of `findStringEnd`, which tests one byte at a time. */
export const walk = (bytes: Buffer, from: number, to: number): number => {
  let allBits = 0
  let at = from
  for (; at < to; at++) {
    const code = bytes[at] ?? missing()
    if (code < 0x20 || code === quote || code === backslash) break
    allBits |= code
  }
  return allBits < 0x80 ? at : at | signBit
}

/** Extracts the byte offset from a result of `findStringEnd`, by clearing the sign bit that flags non-ASCII bytes. */
export const decodeIndex = (found: number): number => found & ~signBit

const { memory, find } = createFinder()

/**
 * The buffer into which the sockets of clients and peers read. Its bytes are valid only until the next read, so use or copy them
 * immediately.
 */
export const shared = Buffer.from(memory, 0, sharedBytes)

const scratch = Buffer.from(memory, sharedBytes, scratchBytes)

/**
 * Describes the bytes that were last copied into WebAssembly memory for searching: the offsets `copiedFrom` to
 * `copiedTo` in the input of the JSON reader whose id is `copiedReader`.
 */
let copiedReader = 0
let copiedFrom = 0
let copiedTo = 0
let lastReaderId = 0

/**
 * Returns an id for a new JSON reader of these bytes, to be passed to `findStringEnd`. The id is 0 if the bytes are the
 * shared read buffer, which is searched without copying.
 */
export const registerReader = (bytes: Buffer): number => {
  if (bytes === shared) return 0
  lastReaderId++
  return lastReaderId
}

/**
 * Copies the input, starting at offset `at`, into the scratch area of the WebAssembly memory, where the SIMD search can
 * read it. Does nothing if the scratch area already holds those bytes.
 */
const copyToScratch = (bytes: Buffer, readerId: number, at: number, end: number): void => {
  if (copiedReader === readerId && at >= copiedFrom && at < copiedTo) return
  copiedReader = readerId
  copiedFrom = at
  copiedTo = at + bytes.copy(scratch, 0, at, Math.min(end, at + scratchBytes))
}

/**
 * Implements `findStringEnd` for bytes outside the WebAssembly memory. Copies them into the scratch area, one part at a
 * time, and searches there. A short text is searched in JavaScript instead.
 */
const findInCopy = (bytes: Buffer, start: number, end: number, readerId: number): number => {
  if (end - start < minCopyBytes) return walk(bytes, start, end)
  let nonAsciiBit = 0
  for (let at = start; at < end; at = copiedTo) {
    copyToScratch(bytes, readerId, at, end)
    // Adding `base` turns an offset in the input into an address in the WebAssembly memory.
    const base = sharedBytes - copiedFrom
    const found = find(base + at, base + Math.min(copiedTo, end))
    nonAsciiBit |= found & signBit
    const offset = decodeIndex(found) - base
    if (offset < Math.min(copiedTo, end)) return offset | nonAsciiBit
  }
  return end | nonAsciiBit
}

/**
 * Returns the offset of the next quote, backslash or control character in a JSON string, or `end` if there is none. The
 * result's sign bit is set if the search passed a non-ASCII byte; `decodeIndex` clears that bit.
 * `readerId` identifies the calling JSON reader, and comes from `registerReader`. A copy of the input is cached under
 * that id, so the input must not change between calls.
 */
export const findStringEnd = (bytes: Buffer, start: number, end: number, readerId: number): number =>
  readerId === 0 ? find(start, end) : findInCopy(bytes, start, end, readerId)
