// A small model to train: a perceptron with layers of 2, 16, 16 and 1 units that classifies the
// two-moons data set.

import { Random } from '../../sim/random.ts'

const LAYERS = [2, 16, 16, 1]
export const WEIGHTS = 337
const STEPS = 200
const RATE = 0.1

type Sample = readonly [x: number, y: number, label: number]

/**
 * Generates samples of the two-moons data set. `from` and `to` range from 0 to 1, and select the
 * same section of both arcs.
 */
function moons(random: Random, count: number, from: number, to: number): Sample[] {
  const noise = () => (random.unit() + random.unit() + random.unit() - 1.5) * 0.16
  return Array.from({ length: count }, (_, i) => {
    const angle = Math.PI * (from + (to - from) * random.unit())
    const [x, y] = [Math.cos(angle) - 0.5, Math.sin(angle) - 0.25]
    return i % 2 === 0 ? [x + noise(), y + noise(), 0] : [noise() - x, noise() - y, 1]
  })
}

/** Returns the values of all layers. */
function forward(weights: Float32Array, [x, y]: Sample): number[][] {
  const layers = [[x, y]]
  let at = 0

  for (const size of LAYERS.slice(1)) {
    const inputs = layers.at(-1)!
    const outputs: number[] = []

    for (let unit = 0; unit < size; unit++) {
      let sum = weights[at++]!
      for (const input of inputs) {
        sum += input * weights[at++]!
      }

      outputs.push(size === 1 ? 1 / (1 + Math.exp(-sum)) : Math.tanh(sum))
    }

    layers.push(outputs)
  }

  return layers
}

function learn(weights: Float32Array, sample: Sample): void {
  const layers = forward(weights, sample)
  let errors = [layers.pop()![0]! - sample[2]]
  let end = WEIGHTS

  for (const inputs of layers.toReversed()) {
    end -= errors.length * (inputs.length + 1)
    const before = inputs.map(() => 0)
    let at = end

    for (const error of errors) {
      weights[at++]! -= RATE * error
      for (let i = 0; i < inputs.length; i++) {
        before[i]! += error * weights[at]! * (1 - inputs[i]! ** 2)
        weights[at++]! -= RATE * error * inputs[i]!
      }
    }

    errors = before
  }
}

/**
 * One peer's model and data. Peers have 60 to 200 samples each, skewed towards different parts of
 * the moons.
 */
export class Learner {
  weights: Float32Array<ArrayBuffer>
  readonly #random: Random
  readonly #samples: readonly Sample[]

  constructor(number: number, seed = 1) {
    const shared = new Random(seed)
    this.weights = Float32Array.from({ length: WEIGHTS }, () => shared.unit() - 0.5)
    this.#random = shared.fork(number)

    const from = (number % 4) / 4
    const count = 30 + 10 * (number % 8)
    this.#samples = [
      ...moons(this.#random, count, 0, 1),
      ...moons(this.#random, count, from, from + 0.25),
    ]
  }

  /** Trains for a fixed number of steps on this peer's data, and returns the new weights. */
  train(): Float32Array<ArrayBuffer> {
    for (let step = 0; step < STEPS; step++) {
      learn(this.weights, this.#random.pick(this.#samples))
    }

    return this.weights
  }
}

const UNSEEN = moons(new Random('unseen'), 1_000, 0, 1)

export function accuracyOf(weights: Float32Array): number {
  return (
    UNSEEN.filter((sample) => Math.round(forward(weights, sample)[3]![0]!) === sample[2]).length /
    1_000
  )
}
