// Compares authentication codes without revealing where they differ.

/** Compares in constant time, as far as JavaScript allows. */
export function equalMacs(a: Uint8Array, b: Uint8Array): boolean {
  let difference = a.length ^ b.length
  for (let i = 0; i < a.length; i++) {
    difference |= (a[i] ?? 0) ^ (b[i] ?? 0)
  }

  return difference === 0
}
