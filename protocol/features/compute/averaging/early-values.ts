// The members of a group learn at slightly different times that a round of averaging has begun, so
// the first of them may send us their values while we still wait for our `group` frame. series.ts
// keeps those values here until its round starts.

import type { Frame } from '../frames.ts'

/** Each frame counts as this much larger than its data. */
const FRAME_OVERHEAD_BYTES = 256
/** Added to a sender's limit, to leave room for the overhead of its frames. */
const SLACK_BYTES = 4_096

interface EarlyFrame {
  readonly from: string
  readonly frame: Frame<'values'>
}

export class EarlyValues {
  readonly #bytesPerSenderMax: number
  readonly #bytesBySender = new Map<string, number>()
  readonly #frames: EarlyFrame[] = []

  constructor(vectorLength: number) {
    const vectorBytes = vectorLength * Float32Array.BYTES_PER_ELEMENT
    this.#bytesPerSenderMax = 2 * vectorBytes + SLACK_BYTES
  }

  /** In the order of their arrival. */
  get frames(): readonly EarlyFrame[] {
    return this.#frames
  }

  /** Returns false if this would buffer more than two whole vectors of one sender. */
  add(from: string, frame: Frame<'values'>): boolean {
    const bufferedBytes = this.#bytesBySender.get(from) ?? 0
    const bytes = bufferedBytes + frame.data.length + FRAME_OVERHEAD_BYTES
    if (bytes > this.#bytesPerSenderMax) {
      return false
    }

    this.#bytesBySender.set(from, bytes)
    this.#frames.push({ from, frame })
    return true
  }
}
