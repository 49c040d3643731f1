// Saves the CPU time of deriving keys from passwords, which is about a third of a second for each.

import { setTimeout as sleep } from 'node:timers/promises'

/** A derivation must still end after the client's sockets have opened, as a real one does. */
const DERIVATION_MS = 150

/**
 * Makes PBKDF2 run a single round in this process. That changes the keys, so a file must not use it
 * if it shares a password with a page, a Worker or another process.
 */
export function cheapenPasswords(): void {
  const { subtle } = crypto
  const deriveBits = subtle.deriveBits.bind(subtle)

  subtle.deriveBits = async (algorithm, key, length) => {
    if (typeof algorithm === 'string' || algorithm.name !== 'PBKDF2') {
      return deriveBits(algorithm, key, length)
    }

    await sleep(DERIVATION_MS)
    return deriveBits({ ...algorithm, iterations: 1 }, key, length)
  }
}
