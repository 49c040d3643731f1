// The inputs and effects of the DAG's state machine (machine.ts).

import type { Infer } from '../../core/base/formats/codec.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import type { Batch, Rules } from './batch.ts'
import type * as wire from './crypto/wire.ts'
import type { Roles } from './limits.ts'
import type { Peer } from './requests.ts'

/** What the machine reads from the agreement and the application. */
export interface DagContext extends Roles {
  readonly self: string
  /** How long after a checkpoint we collect vertices, before we propose the next batch. */
  readonly batchMs: number
  readonly random: Random
  readonly rules: Rules
  /** The endpoints of members that are present, including our own other tabs and devices. */
  peers(): readonly Peer[]
  /** True if this tab votes, and the agreement has a quorum. */
  mayPropose(): boolean
  /** True while messages from validators are waiting for verification. */
  hasBacklog(): boolean
  /** True if the proposal with this id can still be decided. */
  isOpen(proposal: string): boolean
  /**
   * True while the DAG is still being opened. The application is waiting for the newest
   * state, so we may skip to a checkpoint.
   */
  isOpening(): boolean
}

/** What a proposal or a decision says about its batch. */
export type BatchSummary = Infer<typeof wire.SUMMARY> & {
  /** The hash of the encoded summary, which names the batch. */
  readonly digest: string
  readonly proposer: string
}

export type DagInput =
  /** A verified message from another member. */
  | (wire.Message & { readonly from: Peer })
  /** A checkpoint or an approved batch that we stored before a reload. */
  | { readonly kind: 'restore'; readonly stored: wire.Message }
  /** Our own new vertex, already signed and validated. */
  | { readonly kind: 'append'; readonly vertex: wire.Vertex }
  /** A proposal in the agreement awaits our approval, or has been decided. */
  | { readonly kind: 'proposed' | 'decided'; readonly proposal: Proposal }
  | { readonly kind: 'membersChanged' | 'proposalFailed' | 'wake' }

export type DagEffect =
  | { readonly kind: 'send'; readonly to: Peer; readonly message: wire.Message }
  /** The vertex and all its ancestors have arrived. */
  | { readonly kind: 'ready'; readonly vertex: wire.Vertex }
  /** Propose this value in the agreement, and dispatch `proposalFailed` if that throws. */
  | { readonly kind: 'propose'; readonly summary: Uint8Array }
  /** The host stores the batch, and then approves the proposal. */
  | { readonly kind: 'approve'; readonly id: string; readonly batch: Batch }
  /** `batch` is undefined if we have skipped to this checkpoint. */
  | { readonly kind: 'checkpoint'; readonly checkpoint: wire.Checkpoint; readonly batch?: Batch }
  /** `over-window` means that the vertex's author has too many pending vertices. */
  | { readonly kind: 'dropped'; readonly reason: 'invalid' | 'over-window' | 'rate-limited' }
  /**
   * Our rules have computed something other than what the members decided, so we cannot continue.
   */
  | { readonly kind: 'mismatch' }

/** A proposal of the agreement. Unless the proposer is hostile, `value` is a batch's summary. */
export type Proposal = { readonly id: string; readonly proposer: string; readonly value: unknown }
