// The inputs and effects of the averaging machine, and the types that its components share.
//
// A *tag* identifies one vector across rounds and peers. It is a hash of the vector's name, length
// and compression. The *coordinator* is the peer that forms the group for a round.

import type { Random } from '../../core/base/machine-interface.ts'
import type { Frame } from '../frames.ts'
import type { SkippedCoordinators } from './skipped-coordinators.ts'

/** 8 bits per value, only the largest values, or no compression. See compression.ts. */
export type Compress = 'int8' | 'top' | false
export type Vector = Float32Array<ArrayBuffer>
export type AveragingFrame = Frame<
  'ready' | 'wait' | 'cancel' | 'group' | 'values' | 'load' | 'base'
>

/** Measurements of the link to a peer. The numbers are 0 until they have been measured. */
export interface Link {
  readonly isRelayed: boolean
  readonly roundTripMs: number
  readonly kbps: number
}

export interface AveragingConfig {
  readonly self: string
  readonly random: Random
  linkTo(peer: string): Link
  /**
   * Whether to report round trips to the coordinator, so that it can have nearby peers
   * exchange values with each other in a large group.
   */
  readonly clusters?: boolean
  /**
   * Returns when a chunk of a large frame last arrived. The machine uses this to tell a slow
   * connection from a stalled one.
   */
  progressAtMs(): number
}

export type AveragingInput =
  /** A peer has started or stopped taking part in the room's computations. */
  | { readonly kind: 'peer'; readonly peer: string; readonly isPresent: boolean }
  | { readonly kind: 'frame'; readonly from: string; readonly frame: AveragingFrame }
  /** The machine takes ownership of the vector. */
  | {
      readonly kind: 'average'
      readonly tag: string
      readonly vector: Vector
      readonly compress: Compress
    }
  | { readonly kind: 'abort'; readonly tag: string }
  /** The answer to a `hash` effect. */
  | {
      readonly kind: 'hashed'
      readonly tag: string
      readonly vector: Vector
      readonly hash: string
    }
  | { readonly kind: 'wake' }

/** Statistics about one call. `bytes` counts the vector data that we sent. */
export interface RoundReport {
  readonly number: number
  readonly peers: number
  readonly bytes: number
  readonly ms: number
  readonly schedule: 'butterfly' | 'ring'
}

export type AveragingEffect =
  /** Send the frame. The destination may be this peer itself. */
  | { readonly kind: 'send'; readonly to: string; readonly frame: AveragingFrame }
  /** Hash the vector, and answer with `hashed`. */
  | { readonly kind: 'hash'; readonly tag: string; readonly vector: Vector }
  | {
      readonly kind: 'resolve'
      readonly tag: string
      readonly vector: Vector
      readonly report: RoundReport
    }
  /** Too many rounds in a row have failed. */
  | { readonly kind: 'reject'; readonly tag: string }
  | { readonly kind: 'drop'; readonly reason: 'stale' | 'rate-limited' }

/** The state that the averaging machine shares with its components. */
export interface Context extends AveragingConfig {
  readonly nowMs: number
  /** The other peers, excluding this one. */
  readonly peers: ReadonlySet<string>
  readonly skippedCoordinators: SkippedCoordinators
  emit(effect: AveragingEffect): void
}

/** What one member sends to another in one step of an exchange. */
export type StepValues = Pick<Frame<'values'>, 'step' | 'counted' | 'data'>

/** The inputs that one member needs for exchanging values with its group. */
export interface ExchangeSetup {
  readonly group: Frame<'group'>
  readonly compress: Compress
  /** Our values. After a compressed exchange, they hold the part that compression left out. */
  readonly values: Vector
  /** False for a new peer, which averages the others' values but contributes none of its own. */
  readonly contributes: boolean
  send(to: string, values: StepValues): void
}

/** One member's side of a round: a butterfly (butterfly.ts) or a ring (ring.ts). */
export interface Exchange {
  /** Returns false if the values are invalid, or not expected from this peer. */
  receive(from: string, frame: Frame<'values'>): boolean
  /**
   * Makes as much progress as possible. Returns the mean when finished, or 'failed' if values for
   * an exact mean are missing.
   */
  advance(): Vector | 'running' | 'failed'
  readonly wakeAtMs: number
}
