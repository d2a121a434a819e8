// Repairs the layout of keys and certificates in PEM format, which people indent, or put on one line for a variable.

const blockPattern = /-----BEGIN ([^-]+)-----([^-]+)-----END \1-----/g

/** Matches white space, and a line break that is written as `\n`. */
const layoutPattern = /\s|\\[rn]/g

/** Returns the text with each PEM block in the layout that OpenSSL reads. */
export const normalizePem = (text: string): string =>
  text.replace(blockPattern, (_, label: string, body: string) => {
    const base64 = body.replace(layoutPattern, '')
    const lines = base64.replace(/.{1,64}/g, '$&\n')
    return `\n-----BEGIN ${label}-----\n${lines}-----END ${label}-----\n`
  })
