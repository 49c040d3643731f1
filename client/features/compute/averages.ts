// Implements `compute.average`, which averages a vector with those of the other peers. The
// averaging machine (protocol/features/compute/averaging) runs the rounds. This file passes it
// the calls, frames and peer changes, and settles each call when its round ends.
//
// A *tag* is the hash of a vector's name and compression. Calls with the same tag, on
// different peers, are averaged together.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { viewAsBytes } from '../../../protocol/features/compute/averaging/compression.ts'
import { Averaging } from '../../../protocol/features/compute/averaging/machine.ts'
import type {
  AveragingEffect,
  AveragingFailure,
  AveragingInput,
  Vector,
} from '../../../protocol/features/compute/averaging/types.ts'
import { deriveRoundTraceId } from '../../../protocol/features/compute/crypto/round-trace-id.ts'
import {
  AVERAGE_ATTEMPTS_MAX,
  DATA_BYTES_MAX,
  EXAMPLES_MAX,
  WAIT_MS_DEFAULT,
  WAIT_MS_MAX,
} from '../../../protocol/features/compute/limits.ts'
import {
  checkOptions,
  type FeatureHost,
  MachineRunner,
  nextTurn,
  type Resource,
  type SpanOutcome,
  within,
} from '../../host/index.ts'
import type { AverageOptions, ComputeEvents } from './api.ts'
import { checkCount, describeInvalidValue, hashParts, readVector } from './calls.ts'
import type { Peers } from './peers.ts'

/** The number of base64url characters in the hash that identifies a series of rounds. */
const TAG_LENGTH = 16

const DIVERGED_HINT = 'Go back to the last average, and lower the learning rate if this repeats.'

interface Call extends PromiseWithResolvers<Vector> {
  readonly name: string
  /** Set while the call is in a round that is traced. */
  endSpan?: ((outcome: SpanOutcome) => void) | undefined
}

export class Averages {
  readonly #host: FeatureHost
  readonly #peers: Peers
  readonly #resource: Resource<ComputeEvents>
  readonly #runner: MachineRunner<AveragingInput, AveragingEffect>
  /** The calls in progress, keyed by tag. */
  readonly #calls = new Map<string, Call>()

  constructor(host: FeatureHost, peers: Peers, resource: Resource<ComputeEvents>) {
    this.#host = host
    this.#peers = peers
    this.#resource = resource

    const machine = new Averaging({
      self: peers.self,
      random: Math.random,
      linkTo: (peer) => peers.linkTo(peer),
      progressAtMs: () => peers.progressAtMs,
    })

    this.#runner = new MachineRunner(machine, (effect) => this.#perform(effect))
    peers.onChange((peer, isPresent) => this.#runner.dispatch({ kind: 'peer', peer, isPresent }))
    peers.onFrame((from, frame) => {
      // Only the frames of averaging have a tag.
      if ('tag' in frame) {
        this.#runner.dispatch({ kind: 'frame', from, frame })
      }
    })

    peers.closeSignal.addEventListener('abort', () => this.#runner.stop())
  }

  async average(values: unknown, options: AverageOptions = {}): Promise<Vector> {
    checkOptions('average', options, [
      'name',
      'examples',
      'waitMs',
      'compress',
      'timeoutMs',
      'signal',
    ])

    const { name = '', examples = 1, waitMs = WAIT_MS_DEFAULT, compress = 'int8' } = options
    if (typeof name !== 'string') {
      throw new TypeError('average: name must be a string')
    }

    if (!['int8', 'top', false].includes(compress)) {
      throw new TypeError("average: compress must be 'int8', 'top' or false")
    }

    if (typeof waitMs !== 'number' || !(waitMs >= 0 && waitMs <= WAIT_MS_MAX)) {
      throw new RangeError(`average: waitMs must be a number from 0 to ${WAIT_MS_MAX}`)
    }

    checkCount('average: examples', examples, EXAMPLES_MAX)
    const vector = readVector('average', values, DATA_BYTES_MAX)
    const problem = describeInvalidValue(vector)
    if (problem !== undefined) {
      throw new WaypostError('diverged', `average: ${problem}`, { hint: DIVERGED_HINT })
    }

    // There is no default timeout, because the machine ends the call after a few stalled rounds.
    const limits = {
      ...options,
      timeoutMs: options.timeoutMs ?? Infinity,
      closed: this.#peers.closeSignal,
    }

    return within('average', limits, async (signal) => {
      const digest = await hashParts(this.#host, utf8(JSON.stringify([name, compress])))
      const tag = digest.slice(0, TAG_LENGTH)
      signal.throwIfAborted()

      if (this.#calls.has(tag)) {
        throw new TypeError(
          'average: another call is running; await it first, or give each vector its own name',
        )
      }

      const call = { ...Promise.withResolvers<Vector>(), name }
      this.#calls.set(tag, call)
      signal.addEventListener('abort', () => {
        // If this call has already ended, a later call may be using the same tag, and we must not
        // abort that one.
        if (this.#calls.get(tag) === call) {
          this.#abort(tag, signal.reason)
        }
      })

      const compression = compress === false ? 'none' : compress
      const request = { vector, examples, waitMs: Math.ceil(waitMs) }
      this.#runner.dispatch({ kind: 'average', tag, compression, ...request })
      return call.promise
    })
  }

  #perform(effect: AveragingEffect): void {
    switch (effect.kind) {
      case 'send':
        return this.#peers.send(effect.to, effect.frame)

      case 'drop':
        return this.#host.report.dropped(effect.reason)

      case 'hash':
        hashParts(this.#host, viewAsBytes(effect.vector))
          .then((hash) => this.#runner.dispatch({ ...effect, kind: 'hashed', hash }))
          .catch((error) => this.#abort(effect.tag, error))
        return

      case 'joined':
        return this.#startSpan(effect)

      case 'resolve':
      case 'reject':
        return this.#settle(effect)
    }
  }

  /** The coordinator's span is the parent of the other members' spans. */
  #startSpan({ coordinator, group }: Extract<AveragingEffect, { kind: 'joined' }>): void {
    const call = this.#calls.get(group.tag)
    if (call === undefined) {
      return
    }

    call.endSpan?.('failed')
    call.endSpan = this.#host.report.tracer?.start({
      type: 'round',
      id: deriveRoundTraceId(coordinator, group.groupId),
      bytes: group.vectorLength * Float32Array.BYTES_PER_ELEMENT,
      isSender: coordinator === this.#peers.self,
    })
  }

  #abort(tag: string, reason: unknown): void {
    this.#calls.get(tag)?.endSpan?.('failed')
    this.#calls.get(tag)?.reject(reason)
    this.#calls.delete(tag)
    this.#runner.dispatch({ kind: 'abort', tag })
  }

  #settle(effect: Extract<AveragingEffect, { kind: 'resolve' | 'reject' }>): void {
    const call = this.#calls.get(effect.tag)
    if (call === undefined) {
      return
    }

    this.#calls.delete(effect.tag)
    call.endSpan?.(effect.kind === 'resolve' ? 'done' : 'failed')

    if (effect.kind === 'reject') {
      return call.reject(toError(effect.failure))
    }

    const { roundNumber, peerCount, sentBytes, isReplaced } = effect.report
    if (isReplaced) {
      this.#resource.emit('replaced', { name: call.name })
    }

    this.#resource.emit('round', {
      name: call.name,
      number: roundNumber,
      peers: peerCount,
      bytes: sentBytes,
    })

    // A round without peers completes without any I/O. Yield to the event loop, or a training loop
    // would freeze the page and never notice new peers.
    if (peerCount === 1) {
      call.resolve(nextTurn().then(() => effect.vector))
    } else {
      call.resolve(effect.vector)
    }
  }
}

function toError(failure: AveragingFailure): Error {
  if (failure.kind === 'wrongLength') {
    return new RangeError(
      `average: the vector has length ${failure.length}, but those of the other peers have ` +
        `length ${failure.groupLength}; use the same model everywhere, or give each its own name`,
    )
  }

  if (failure.kind === 'diverged') {
    const [norm, normMax] = [failure.norm.toPrecision(3), failure.normMax.toPrecision(3)]
    return new WaypostError(
      'diverged',
      `average: the vector is far larger than the model; its norm is ${norm}, and the limit is ${normMax}`,
      { hint: `${DIVERGED_HINT} For values other than weights, pass \`compress: false\`.` },
    )
  }

  const problem = `average: ${AVERAGE_ATTEMPTS_MAX} rounds in a row failed, because peers left or did not answer`
  return new WaypostError('peer-unreachable', problem, { hint: 'Call it again.' })
}
