// Reproducible random number streams, derived from a seed and a name (sfc32, seeded with FNV-1a).
// Each simulated node has its own stream, so an extra draw in one node does not affect the others.

export class Random {
  readonly #name: string
  #a: number
  #b: number
  #c: number
  #counter = 1

  constructor(seed: number | string) {
    this.#name = `${seed}`
    this.#a = fnv1a(this.#name, 0x811c9dc5)
    this.#b = fnv1a(this.#name, this.#a ^ 0x9e3779b9)
    this.#c = fnv1a(this.#name, this.#b ^ 0x85ebca6b)

    for (let i = 0; i < 12; i++) {
      this.u32()
    }
  }

  /** Returns the stream with this name. The same name always gives the same numbers. */
  fork(name: string | number): Random {
    return new Random(`${this.#name}/${name}`)
  }

  u32(): number {
    const sum = (this.#a + this.#b + this.#counter++) | 0
    this.#a = this.#b ^ (this.#b >>> 9)
    this.#b = (this.#c + (this.#c << 3)) | 0
    this.#c = (((this.#c << 21) | (this.#c >>> 11)) + sum) | 0

    return sum >>> 0
  }

  /** Returns a number in [0, 1). */
  unit(): number {
    return this.u32() / 0x1_0000_0000
  }

  /** Returns an integer in [0, bound). */
  below(bound: number): number {
    return Math.floor(this.unit() * bound)
  }

  chance(probability: number): boolean {
    return this.unit() < probability
  }

  pick<T>(list: readonly T[]): T {
    if (list.length === 0) {
      throw new RangeError('cannot pick from an empty list')
    }

    return list[this.below(list.length)] as T
  }

  /** Returns `count` different entries, in random order. */
  sample<T>(list: readonly T[], count: number): T[] {
    const remaining = [...list]
    return Array.from(
      { length: count },
      () => remaining.splice(this.below(remaining.length), 1)[0] as T,
    )
  }

  /** Returns an exponentially distributed value, such as the time between independent events. */
  exponential(mean: number): number {
    return -Math.log(1 - this.unit()) * mean
  }

  readonly bytes = (length: number): Uint8Array<ArrayBuffer> => {
    const bytes = new Uint8Array(length)
    for (let i = 0; i < length; i++) {
      bytes[i] = this.u32()
    }

    return bytes
  }
}

export function fnv1a(text: string | Uint8Array, from = 0x811c9dc5): number {
  let hash = from
  for (let i = 0; i < text.length; i++) {
    hash ^= typeof text === 'string' ? text.charCodeAt(i) : (text[i] as number)
    hash = Math.imul(hash, 0x01000193)
  }

  return hash >>> 0
}
