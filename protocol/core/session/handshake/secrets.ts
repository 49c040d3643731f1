// Limits how long secrets stay in memory, and makes sure that each one has a single owner.

/**
 * Overwrites secrets with zeros. This cannot erase any copies that the JavaScript engine has made.
 */
export function wipe(...secrets: readonly (Uint8Array | undefined)[]): void {
  for (const secret of secrets) {
    secret?.fill(0)
  }
}

/**
 * Returns a copy of the secret and erases the original. It throws if the secret has already been
 * erased. Using a secret twice would repeat nonces, and using an erased secret would derive keys
 * from zeros.
 */
export function takeSecret(secret: Uint8Array): Uint8Array {
  if (secret.every((byte) => byte === 0)) {
    throw new TypeError('this secret has already been taken or erased')
  }

  const copy = secret.slice()
  wipe(secret)
  return copy
}
