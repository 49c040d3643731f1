// Turns the names of identities and locks into parts of file names. File systems may ignore case,
// and forbid many characters.

/** Replaces each character that is not safe with '%' and its code in hexadecimal. */
export function escapeName(name: string): string {
  return name.replace(/[^a-z0-9_-]/g, (character) => `%${character.charCodeAt(0).toString(16)}`)
}

/**
 * Use this only for the name of an identity. That is printable ASCII, so each code has two digits.
 */
export function unescapeName(name: string): string {
  return name.replace(/%([0-9a-f]{2})/g, (_, code) =>
    String.fromCharCode(Number.parseInt(code, 16)),
  )
}
