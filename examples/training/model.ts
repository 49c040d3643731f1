// A neural network with one hidden layer, in TensorFlow.js. It knows nothing about peers.
import { setWasmPaths } from '@tensorflow/tfjs-backend-wasm'
import plainUrl from '@tensorflow/tfjs-backend-wasm/dist/tfjs-backend-wasm.wasm?url'
import simdUrl from '@tensorflow/tfjs-backend-wasm/dist/tfjs-backend-wasm-simd.wasm?url'
import threadedUrl from '@tensorflow/tfjs-backend-wasm/dist/tfjs-backend-wasm-threaded-simd.wasm?url'
import * as tf from '@tensorflow/tfjs-core'
import { layers, sequential } from '@tensorflow/tfjs-layers'
import { type Example, pick } from './digits.ts'
import { PIXELS, SIDE } from './image.ts'

/** The network sees each image at half its width and height, which is a quarter of the work. */
const INPUTS = PIXELS / 4
const LEARNING_RATE = 0.4
const BATCH_SIZE = 32
/** With more, each peer would forget more about the others' digits between two averages. */
const BATCHES_PER_ROUND = 2

export async function loadTensorFlow(): Promise<void> {
  setWasmPaths({
    'tfjs-backend-wasm.wasm': plainUrl,
    'tfjs-backend-wasm-simd.wasm': simdUrl,
    'tfjs-backend-wasm-threaded-simd.wasm': threadedUrl,
  })

  if (!(await tf.setBackend('wasm'))) {
    throw new Error('TensorFlow.js could not start its WebAssembly backend.')
  }
}

export class Model {
  readonly #network = sequential({
    layers: [
      layers.dense({ inputShape: [INPUTS], units: 64, activation: 'relu' }),
      layers.dense({ units: 10, activation: 'softmax' }),
    ],
  })

  constructor() {
    this.#network.compile({
      optimizer: tf.train.sgd(LEARNING_RATE),
      loss: 'categoricalCrossentropy',
    })
  }

  /** Returns the weights of all layers as one vector. */
  getWeights(): Float32Array {
    return tf.tidy(() => {
      const parts = this.#network.getWeights().map((part) => tf.reshape(part, [-1]))
      return tf.concat(parts).dataSync<'float32'>()
    })
  }

  setWeights(vector: Float32Array): void {
    let end = 0
    const parts = this.#network.getWeights().map(({ size, shape }) => {
      end += size
      return tf.tensor(vector.slice(end - size, end), shape)
    })

    this.#network.setWeights(parts)
    tf.dispose(parts)
  }

  async train(examples: readonly Example[]): Promise<void> {
    for (let step = 0; step < BATCHES_PER_ROUND; step++) {
      const batch = Array.from({ length: BATCH_SIZE }, () => pick(examples))
      const digits = batch.map(({ digit }) => digit)
      const images = toTensor(batch.map(({ image }) => image))
      const labels = tf.oneHot(digits, 10)

      await this.#network.trainOnBatch(images, labels)
      tf.dispose([images, labels])
    }
  }

  /** Returns the most likely digit for each image. */
  guess(images: readonly Float32Array[]): Int32Array {
    return tf.tidy(() => {
      const probabilities = this.#network.apply(toTensor(images)) as tf.Tensor
      return tf.argMax(probabilities, 1).dataSync<'int32'>()
    })
  }

  percentCorrect(examples: readonly Example[]): number {
    const guesses = this.guess(examples.map(({ image }) => image))
    return (100 * examples.filter(({ digit }, i) => guesses[i] === digit).length) / examples.length
  }

  dispose(): void {
    this.#network.optimizer.dispose()
    this.#network.dispose()
  }
}

function toTensor(images: readonly Float32Array[]): tf.Tensor {
  const pixels = new Float32Array(images.length * PIXELS)
  for (const [i, image] of images.entries()) {
    pixels.set(image, i * PIXELS)
  }

  return tf.tidy(() => {
    const large = tf.tensor4d(pixels, [images.length, SIDE, SIDE, 1])
    return tf.reshape(tf.avgPool(large, 2, 2, 'valid'), [images.length, INPUTS])
  })
}
