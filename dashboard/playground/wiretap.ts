// Records the WebSocket frames between the playground's users and the edge, so that a visitor can
// check that the edge cannot read them.

import type { EdgeFrame } from './device/network.ts'

export interface TappedFrame extends EdgeFrame {
  readonly key: number
  readonly user: string
}

/** The oldest frames are forgotten beyond this number. */
const FRAMES_MAX = 500

export class Wiretap {
  readonly #frames: TappedFrame[] = []
  #nextKey = 1

  /** The latest frames, oldest first. */
  get frames(): readonly TappedFrame[] {
    return this.#frames
  }

  record(user: string, frame: EdgeFrame): void {
    this.#frames.push({ ...frame, user, key: this.#nextKey++ })

    if (this.#frames.length > FRAMES_MAX) {
      this.#frames.shift()
    }
  }
}

/** Returns the frames whose bytes contain the text. */
export function findFrames(frames: readonly TappedFrame[], text: string): TappedFrame[] {
  return frames.filter(({ bytes }) => new TextDecoder().decode(bytes).includes(text))
}
