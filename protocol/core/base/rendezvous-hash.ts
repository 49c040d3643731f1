// Rendezvous hashing lets clients that know the same servers choose the same server for a key
// without coordinating. When a server is removed, only the keys that mapped to that server move.

/** Returns the server ids in order of preference for this key. */
export function rendezvousOrder(ids: readonly string[], key: string): readonly string[] {
  const ranked = ids.map((id) => ({ id, rank: hash(`${key}\n${id}`) }))
  ranked.sort((one, other) => other.rank - one.rank || (one.id < other.id ? -1 : 1))
  return ranked.map(({ id }) => id)
}

/**
 * FNV-1a followed by the MurmurHash3 finalizer. It spreads keys evenly, but is not
 * collision-resistant.
 */
export function hash(text: string): number {
  let value = 0x811c9dc5
  for (let i = 0; i < text.length; i++) {
    value = Math.imul(value ^ text.charCodeAt(i), 0x01000193)
  }

  value = Math.imul(value ^ (value >>> 16), 0x85ebca6b)
  value = Math.imul(value ^ (value >>> 13), 0xc2b2ae35)
  return (value ^ (value >>> 16)) >>> 0
}
