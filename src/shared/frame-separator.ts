// How the frames of one delivery share a WebSocket message, for clients that connect with `compact=2`.

/** The record separator of ASCII. No JSON text contains it, whereas a payload may contain line breaks. */
export const frameSeparator = '\x1e'
