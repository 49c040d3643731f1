// Seeded random choices, and payloads whose bytes are derived from their key, so that a receiver
// can verify them without contacting the sender.

import { seeded } from '../support/seeded-random.ts'
import type { Key } from './history/events.ts'

export class Random {
  /** Returns a number in [0, 1). */
  readonly next: () => number

  constructor(seed: string) {
    // Hash the seed with FNV-1a.
    const hash = [...seed].reduce(
      (hash, character) => Math.imul(hash ^ character.charCodeAt(0), 16_777_619),
      0x811c9dc5,
    )
    this.next = seeded(hash)
  }

  between(min: number, max: number): number {
    return min + this.next() * (max - min)
  }

  pick<T>(choices: readonly T[]): T {
    return choices[Math.floor(this.next() * choices.length)]!
  }

  shuffled<T>(items: readonly T[]): T[] {
    const ranked = items.map((item) => ({ item, rank: this.next() }))
    return ranked.sort((one, other) => one.rank - other.rank).map(({ item }) => item)
  }
}

export function bytesOf(key: Key, size: number): Uint8Array<ArrayBuffer> {
  const { next } = new Random(key)
  const words = new Uint32Array(Math.ceil(size / 4))
  for (let at = 0; at < words.length; at++) {
    words[at] = next() * 2 ** 32
  }

  return new Uint8Array(words.buffer, 0, size)
}

export function isIntact(key: Key, size: number, bytes: Uint8Array): boolean {
  return bytes.length === size && bytesOf(key, size).every((byte, at) => byte === bytes[at])
}
