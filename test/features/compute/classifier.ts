// Trains a softmax classifier among simulated peers, each of which has examples of only some
// classes. The examples of a class are scattered around a random centre.

import { Random } from '../../sim/random.ts'
import { AveragingWorld, type Compress } from './world.ts'

const INPUTS = 32
const SAMPLES_PER_CLASS = 60
const ROUNDS = 30
const LEARNING_RATE = 0.3

interface Sample {
  readonly inputs: readonly number[]
  readonly label: number
}

function score(weights: Float32Array, { inputs }: Sample): number[] {
  return Array.from({ length: weights.length / INPUTS }, (_, label) =>
    inputs.reduce((sum, input, i) => sum + input * weights[label * INPUTS + i]!, 0),
  )
}

/** Takes one step of gradient descent. */
function train(weights: Float32Array, samples: readonly Sample[]): Float32Array {
  const next = weights.slice()

  for (const sample of samples) {
    const odds = score(weights, sample).map(Math.exp)
    const total = odds.reduce((sum, each) => sum + each)

    for (const [label, each] of odds.entries()) {
      const error = each / total - Number(label === sample.label)
      for (let i = 0; i < INPUTS; i++) {
        next[label * INPUTS + i]! -= (LEARNING_RATE * error * sample.inputs[i]!) / samples.length
      }
    }
  }

  return next
}

/** Returns the percentage of unseen examples that the trained model classifies correctly. */
export function trainClassifier(
  classesOfPeers: readonly (readonly number[])[],
  compress: Compress,
  seed = 1,
): number {
  const random = new Random(seed)
  const noise = () => 2 * (random.unit() + random.unit() + random.unit() - 1.5)
  const classes = [...new Set(classesOfPeers.flat())]
  const centres = classes.map(() => Array.from({ length: INPUTS }, () => 0.6 * noise()))
  const samplesOf = (label: number): Sample[] =>
    Array.from({ length: SAMPLES_PER_CLASS }, () => ({
      inputs: centres[label]!.map((centre) => centre + noise()),
      label,
    }))

  const sim = new AveragingWorld(classesOfPeers.length, compress, seed)
  const samples = classesOfPeers.map((labels) => labels.flatMap(samplesOf))
  let weights = new Float32Array(classes.length * INPUTS)
  for (let round = 0; round < ROUNDS; round++) {
    weights = sim.round((_, peer) => train(weights, samples[peer]!))[0]!.vector
  }

  const unseen = classes.flatMap(samplesOf)
  const correct = unseen.filter((sample) => {
    const scores = score(weights, sample)
    return scores[sample.label] === Math.max(...scores)
  })

  return (100 * correct.length) / unseen.length
}
