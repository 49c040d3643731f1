// The fields of a client's status report that tests read.

import type { Status } from '../../../client/index.ts'

export interface LinkReport {
  readonly peer: string
  readonly connectionId: string
  readonly via?: 'direct' | 'relay'
  /** `reason` explains why there is no direct connection. */
  readonly direct: {
    readonly state: string
    readonly reason?: string
    readonly turnServer?: string
  }
  readonly roundTripMs: { readonly direct?: number; readonly relay?: number }
  readonly waitingMessages: number
  readonly unacknowledgedBytes: number
  readonly extraConnections: number
  readonly streams: number
}

export interface Report {
  readonly connections?: {
    readonly circuits: number
    readonly isLive: boolean
    readonly supernodes: readonly string[]
    readonly overlays: readonly { readonly neighbours: number; readonly isRelayPeer: boolean }[]
  }
  readonly edge: string
  /** Undefined if the client has only one edge. */
  readonly edges?: readonly {
    readonly url: string
    readonly state: string
    readonly inUse: boolean
    readonly discovered: boolean
  }[]
  readonly rooms: readonly {
    readonly name: string
    readonly state: string
    readonly peers: number
  }[]
  readonly links: readonly LinkReport[]
  readonly turn?: {
    readonly state: string
    readonly successes: number
    readonly failures: number
    readonly expiresInMs?: number
  }
  readonly crypto: Readonly<Record<string, string>>
  readonly drops: Readonly<Record<string, number>>
  readonly failures?: Readonly<Record<string, { readonly count: number; readonly last: string }>>
  readonly mail?: {
    readonly state: string
    readonly outbox: number
    readonly inbox: number
    readonly error?: string
  }
  readonly mesh?: { readonly neighbours: number; readonly held: number }
}

export function reportOf(client: { status(): Status }): Report {
  return client.status().report as Report
}
