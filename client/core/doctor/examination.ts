// The types that the doctor's checks work with: the platform that they run on, and the
// `Examination`, in which each check leaves its results for later ones.

import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { BootstrapResponse, IceServer } from '../../../protocol/core/edge/bootstrap.ts'
import type { NatType } from '../../../protocol/core/webrtc/paths/nat.ts'
import type { Edge } from '../edge/edge.ts'
import type { Identity } from '../identity/identity.ts'
import type { Finding } from './finding.ts'

/** A check that does not apply returns an empty list. A long one yields its findings one by one. */
export type Check = (
  examination: Examination,
) => Findings | Promise<Findings> | AsyncIterable<Finding>

export type Findings = Finding | readonly Finding[]

/** The parts of the doctor that differ between a browser and a terminal. */
export interface Platform {
  /** The address of the edge, with a slash at the end. */
  readonly url: URL
  readonly network: string
  /** A user's token for an edge that requires one, or an empty string. */
  readonly token: string
  /** Tells the user how to supply a token. */
  readonly tokenAdvice: string
  /** Undefined in a browser without WebRTC. */
  readonly udp: UdpProbes | undefined
  /** The checks that only this platform can run. They come last. */
  readonly checks: readonly Check[]
  /** Explains the error of a request that the edge did not answer. */
  explainSilence(error: Error): { readonly what: string; readonly advice: string }
}

export interface UdpProbes {
  /** Rejects if no server could be asked, for example because none of their names resolves. */
  observeNat(servers: readonly IceServer[]): Promise<ObservedNat>
  testTurn(servers: readonly IceServer[]): Promise<TurnResult>
}

export interface ObservedNat {
  readonly type: NatType
  readonly publicAddress: string | undefined
}

/** A browser reports `failed`, because it cannot tell a refusal from silence. */
export type TurnResult =
  | { readonly kind: 'works'; readonly echoMs?: number }
  | { readonly kind: 'refused' | 'silent' | 'untestable' }
  /** The server's address could not be looked up. */
  | { readonly kind: 'unresolved'; readonly reason: string }
  /** `reason` is set if the test ended with an error, rather than by timing out. */
  | { readonly kind: 'failed'; readonly reason?: string }

/** The checks fill in the optional fields. Each stays undefined if its check fails. */
export interface Examination {
  readonly platform: Platform
  readonly edge: Edge
  readonly identity: Identity
  readonly suite: Suite
  bootstrap?: BootstrapResponse
  /** How far our clock is ahead of the edge's. */
  clockAheadMs?: number
  /** Admits this device to the edge. It is the reward for a proof of work. */
  pass?: string
  /** The bearer token with which the edge lets us in: the pass, and any user's token. */
  credentials?: string
  nat?: NatType
  /** The ICE servers that came with the TURN credentials. */
  turnServers?: readonly IceServer[]
}
