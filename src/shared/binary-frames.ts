// The constants of the binary frames that clients send. docs/reference/http-api.md defines these frames.

/**
 * Precedes each raw payload of a binary publish request, and so ends its JSON, which cannot contain this byte. It is
 * also a node's `binaryMark`, so the node can store the payload straight from the request.
 */
export const payloadStart = 0

/** The `Content-Type` of such a request over HTTP. */
export const binaryRequestType = 'application/vnd.carillon.binary'

/** The first byte of a frame that repeats the previous ephemeral publish with another payload, by the payload's kind. */
export const repeatTags = { bytes: 0, json: 1 }

/** A publish can be repeated only if its JSON has at most this many bytes, because the node keeps that JSON. */
export const maxRepeatedBytes = 1024
