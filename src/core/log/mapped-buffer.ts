// Buffers whose memory returns to the operating system as soon as they are freed.
//
// An ordinary Buffer comes from malloc, which keeps freed memory for later calls of malloc. The JavaScript heap cannot
// use that memory, so evicting messages would make no room for subscribers. V8 maps the pages of a resizable
// ArrayBuffer itself, and releases them when the buffer shrinks.

export const allocateMapped = (length: number): Buffer =>
  Buffer.from(new ArrayBuffer(length, { maxByteLength: length }), 0, length)

/** Releases the memory of a buffer from `allocateMapped`. The buffer is empty afterwards. */
export const freeMapped = ({ buffer }: Buffer): void => (buffer as ArrayBuffer).resize(0)
