// How the cursor of a poll's response says which ephemeral messages its client has.

/** Begins that part of the cursor, and occurs nowhere before it. See `core/ephemeral/values-cursor.ts`. */
export const valuesSeparator = '~'
