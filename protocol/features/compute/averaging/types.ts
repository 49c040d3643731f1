// The inputs and effects of the averaging machine, and the types that its components share.
//
// In each round, a peer asks one peer, the *coordinator*, for a group. It then exchanges values
// with that group, and ends up with their average. A *tag* identifies the vector across rounds and
// peers.

import type { Random } from '../../../core/base/machine-interface.ts'
import type { Frame } from '../frames.ts'
import type { SkippedCoordinators } from './skipped-coordinators.ts'

/** 8 bits per value, only the largest values, or no compression. See compression.ts. */
export type Compression = 'int8' | 'top' | 'none'
export type Vector = Float32Array<ArrayBuffer>

export type FrameForCoordinator = Frame<'ready' | 'cancelReady' | 'baseOffer'>
export type FrameForMember = Frame<
  'coordinatorAlive' | 'group' | 'wrongLength' | 'diverged' | 'values' | 'baseRequest' | 'baseData'
>
export type AveragingFrame = FrameForCoordinator | FrameForMember | Frame<'baseQuery'>

/** A peer that is ready to average, with what it has reported about its vector and links. */
export type ReadyPeer = Frame<'ready'> & { readonly peer: string }

/** Measurements of the link to a peer. The numbers are 0 until they have been measured. */
export interface LinkQuality {
  readonly isRelayed: boolean
  readonly roundTripMs: number
  readonly kbps: number
}

export interface AveragingConfig {
  readonly self: string
  readonly random: Random
  linkTo(peer: string): LinkQuality
  /**
   * Returns when a chunk of a large frame last arrived. The machine uses this to tell a slow
   * connection from a stalled one.
   */
  progressAtMs(): number
}

/** The arguments of one call of `average`. */
export interface AverageRequest {
  /** The machine takes ownership of the vector. */
  readonly vector: Vector
  /** The vector's weight in the mean. */
  readonly examples: number
  /** How long to wait for the other peers. */
  readonly waitMs: number
}

export type AveragingFailure =
  /** Too many rounds in a row have failed. */
  | { readonly kind: 'roundsFailed' }
  | { readonly kind: 'wrongLength'; readonly length: number; readonly groupLength: number }
  | { readonly kind: 'diverged'; readonly norm: number; readonly normMax: number }

export type AveragingInput =
  /** A peer has started or stopped taking part in the room's computations. */
  | { readonly kind: 'peer'; readonly peer: string; readonly isPresent: boolean }
  | { readonly kind: 'frame'; readonly from: string; readonly frame: AveragingFrame }
  | ({
      readonly kind: 'average'
      readonly tag: string
      readonly compression: Compression
    } & AverageRequest)
  | { readonly kind: 'abort'; readonly tag: string }
  /** The answer to a `hash` effect. */
  | {
      readonly kind: 'hashed'
      readonly tag: string
      readonly vector: Vector
      readonly hash: string
    }
  | { readonly kind: 'wake' }

/** Describes a completed round. The bytes include any failed attempts at it. */
export interface RoundReport {
  readonly roundNumber: number
  readonly peerCount: number
  /** Counts only vector data. */
  readonly sentBytes: number
  /** True if the result does not descend from our previous one, but from another group's. */
  readonly isReplaced: boolean
}

export type AveragingEffect =
  /** Send the frame. The destination may be this peer itself. */
  | { readonly kind: 'send'; readonly to: string; readonly frame: AveragingFrame }
  /**
   * Hash an average, and answer with `hashed`. Peers compare these hashes to find out whether they
   * start the next round from the same average.
   */
  | { readonly kind: 'hash'; readonly tag: string; readonly vector: Vector }
  | {
      readonly kind: 'resolve'
      readonly tag: string
      readonly vector: Vector
      readonly report: RoundReport
    }
  /** We have joined a round. An earlier one of the same call has therefore failed. */
  | { readonly kind: 'joined'; readonly coordinator: string; readonly group: Frame<'group'> }
  | { readonly kind: 'reject'; readonly tag: string; readonly failure: AveragingFailure }
  | { readonly kind: 'drop'; readonly reason: 'stale' | 'rate-limited' }

/** The state that the averaging machine shares with its components. */
export interface AveragingContext extends AveragingConfig {
  readonly nowMs: number
  /** The other peers, excluding this one. */
  readonly peers: ReadonlySet<string>
  readonly skippedCoordinators: SkippedCoordinators
  emit(effect: AveragingEffect): void
}

/** What one member sends to another in one step of an exchange. */
export interface StepValues {
  readonly step: number
  /** Has one bit set for each member whose values are included. */
  readonly contributorMask: number
  /** One segment of the vector, encoded. */
  readonly data: Uint8Array
}

/** The inputs that one member needs for exchanging values with its group. */
export interface ExchangeSetup {
  readonly group: Frame<'group'>
  readonly compression: Compression
  /** The values that we add to the mean. The exchange takes ownership of the vector. */
  readonly contribution: Vector
  /** False for a new peer, which averages the others' values but whose own are left out. */
  readonly contributes: boolean
  send(to: string, values: StepValues): void
}

export type ExchangeStatus =
  | { readonly kind: 'running' }
  /** An exchange of whole vectors, unlike one of changes, fails if any values are missing. */
  | { readonly kind: 'failed' }
  /** With compression, `residual` is the part of our contribution that did not reach the mean. */
  | { readonly kind: 'done'; readonly mean: Vector; readonly residual?: Vector }

/** One member's side of the algorithm with which a group computes the mean of its vectors. */
export interface Exchange {
  readonly wakeAtMs: number
  /** Returns false if the values are invalid, or not expected from this peer. */
  receive(from: string, values: StepValues): boolean
  /** Makes as much progress as possible. */
  advance(): ExchangeStatus
}
