// Averages a large vector with the other pages of a room, using the default options.

import { openCompute } from '../../client/features/compute/index.ts'
import { createClient } from '../../client/index.ts'

declare global {
  var averaging: {
    countDirectPeers(): number
    /** Stands for a step of training. Each value changes by `factor` times a number of its own. */
    train(length: number, factor: number): void
    /** Resolves to the bytes of vector data that this page has sent. */
    average(): Promise<number>
    /** Returns how far the last round was from the mean change, at the worst position. */
    measureError(meanFactor: number): number
  }
}

const room = createClient({ edge: '/edge' }).room('training')
const compute = await openCompute(room).ready

let before: Float32Array | undefined
let weights: Float32Array | undefined
let sentBytes = 0
compute.on('round', ({ bytes }) => {
  sentBytes = bytes
})

globalThis.averaging = {
  countDirectPeers: () =>
    Math.min(compute.peers.length, room.peers.filter(({ via }) => via === 'direct').length),

  train(length, factor) {
    before = weights ?? new Float32Array(length)
    weights = before.map((value, i) => value + factor * Math.sin(i))
  },

  async average() {
    weights = await compute.average(weights!)
    return sentBytes
  },

  measureError: (meanFactor) =>
    weights!.reduce((worst, value, i) => {
      return Math.max(worst, Math.abs(value - before![i]! - meanFactor * Math.sin(i)))
    }, 0),
}
