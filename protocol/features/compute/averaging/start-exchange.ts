// Works out what this peer contributes to a round of averaging, and starts the algorithm with which
// the group computes the mean of all contributions.
//
// The *base* is the group's previous average. With compression, each peer contributes only the
// change in its vector since its base. Without compression, or in a group's first round, it
// contributes its whole vector.

import { type Frame, NO_BASE_HASH } from '../frames.ts'
import { RING_PEERS_MAX } from '../limits.ts'
import { Butterfly } from './butterfly.ts'
import { Ring } from './ring.ts'
import type {
  AveragingContext,
  Compression,
  Exchange,
  ExchangeSetup,
  StepValues,
  Vector,
} from './types.ts'
import { addInPlace, shareOf, subtractInPlace } from './vectors.ts'

export interface Base {
  readonly vector: Vector
  readonly hash: string
  /** The ids of the groups whose rounds led to this base, oldest first. */
  readonly history: readonly number[]
}

/** The part of our previous contribution that did not reach the mean. */
export interface Residual {
  readonly values: Vector
  /** Our weight in that round. The values keep it, even if we have another weight by now. */
  readonly share: number
}

export interface RoundSetup {
  readonly group: Frame<'group'>
  readonly compression: Compression
  readonly vector: Vector
  /** The bases that we hold, newest first. */
  readonly bases: readonly Base[]
  readonly residual: Residual | undefined
  send(to: string, frame: Frame<'values'>): void
}

export function startExchange(context: AveragingContext, setup: RoundSetup): Exchange {
  const { group, vector, compression, bases } = setup
  if (group.members.length === 1) {
    // A newcomer takes over the base unchanged, as it would in a larger group.
    const isJoining =
      compression !== 'none' && group.baseHash !== NO_BASE_HASH && bases.length === 0
    return exchangeWithNobody(isJoining ? new Float32Array(vector.length) : vector)
  }

  const { tag, groupId } = group
  const send = (to: string, values: StepValues) =>
    setup.send(to, { kind: 'values', tag, groupId, ...values })

  if (compression !== 'none') {
    return new Butterfly(context, { group, send, ...prepareCompressed(setup, context.self) })
  }

  const exact: ExchangeSetup = {
    group,
    send,
    compression: 'none',
    contribution: vector.slice(),
    contributes: true,
  }

  const isRing = group.isRing && group.members.length <= RING_PEERS_MAX
  return isRing ? new Ring(context, exact) : new Butterfly(context, exact)
}

function prepareCompressed(setup: RoundSetup, self: string): Omit<ExchangeSetup, 'group' | 'send'> {
  const { group, compression, vector, bases, residual } = setup

  // `top` sends only the largest values. That suits changes, but would lose most of a whole vector.
  if (group.baseHash === NO_BASE_HASH) {
    return { compression: 'int8', contribution: vector.slice(), contributes: true }
  }

  // A peer that joins late has no base to compare with, so it contributes nothing in this round.
  const [ownBase] = bases
  if (ownBase === undefined) {
    return { compression, contribution: new Float32Array(vector.length), contributes: false }
  }

  // Our base may differ from the group's, but it is the one from which our vector was derived.
  const contribution = vector.slice()
  subtractInPlace(contribution, ownBase.vector)

  if (residual !== undefined) {
    addInPlace(contribution, residual.values, residual.share / shareOf(group, self))
  }

  return { compression, contribution, contributes: true }
}

/** In a group of one, the mean is our contribution. */
function exchangeWithNobody(vector: Vector): Exchange {
  return {
    wakeAtMs: Infinity,
    receive: () => false,
    advance: () => ({ kind: 'done', mean: vector }),
  }
}
