// The responses to GET /v1/bootstrap and GET /v1/turn, which the Worker writes, followed by the
// parsers with which clients check their parts.

import { PATH_CENTS_MAX } from '../webrtc/paths/limits.ts'
import type { Region } from './regions.ts'

/** The response to GET /v1/bootstrap. Features of the edge may add further fields. */
export interface BootstrapResponse {
  readonly version: { readonly software: string; readonly wire: number }
  readonly network: string
  /** Who may connect: everyone, users with a token, or users that the `authorize` hook allows. */
  readonly access: string
  /** The caller's region, if the edge knows it. */
  readonly region?: Region | undefined
  /** Only the STUN servers. */
  readonly iceServers: readonly IceServer[]
  /** Despite its name, this lists the edges that the caller may use, best first. */
  readonly relays: readonly AdvertisedEdge[]
  /** Present if GET /v1/turn returns additional ICE servers. */
  readonly turn?: true | undefined
  /** Present if the edge has an ADMIN_TOKEN. */
  readonly admin?: true | undefined
  readonly paths: PathInfo
  /** What the caller signs to be admitted. */
  readonly challenge: string
  /** The proof of work that admission requires, as the number of zero bits per puzzle. */
  readonly difficulty: number
  readonly limits: AnnouncedLimits
}

/** The limits that apply in the edge's rooms. */
export interface AnnouncedLimits {
  readonly messageBytesMax: number
  readonly metadataBytesMax: number
  readonly roomPeersMax: number
  readonly presenceTimeoutMs: number
  readonly tokensPerSecond: number
  readonly tokensBurst: number
  readonly bytesPerSecond: number
  readonly bytesBurst: number
}

/** An RTCIceServer, without the browser's types. */
export interface IceServer {
  readonly urls: string | readonly string[]
  readonly username?: string
  readonly credential?: string
}

export interface AdvertisedEdge {
  readonly url: string
  readonly region?: Region
}

/**
 * What a client needs to choose a path to a peer: directly, through TURN or through the edge.
 * Prices are in cents per GB.
 */
export interface PathInfo {
  /** The highest price that a client should choose to pay for a path. */
  readonly centsMax: number
  /** The price of a path through TURN. */
  readonly turnCents: number
  /**
   * A short keyed hash of the caller's IP address. It is absent if the edge does not know the
   * address. Peers with the same value are probably behind the same router.
   */
  readonly site?: string
}

export const DEFAULT_PATH_INFO: PathInfo = { centsMax: PATH_CENTS_MAX, turnCents: 0 }

/**
 * An edge may collect statistics about which attempts to connect directly succeed. It then tells
 * each caller how to contribute to them, and what they show so far.
 */
export interface AttemptInfo {
  /** The caller's internet provider, signed by the edge. Reports of attempts must include it. */
  readonly ticket: string
  /**
   * The kinds of attempt that have rarely succeeded for this provider, so that the client can skip
   * them. `attemptKind` in connections/paths/profile.ts names the kinds.
   */
  readonly rarelyWorking: readonly string[]
}

/**
 * One of the operator's own TURN servers. A higher score means that the server is likely to be
 * better for the caller.
 */
export interface TurnServer {
  readonly host: string
  readonly score: number
  readonly server: IceServer
}

/** The response to GET /v1/turn. */
export interface TurnCredentials {
  /** All ICE servers, including those from the bootstrap response. */
  readonly iceServers: readonly IceServer[]
  /** Present only if there are several servers to choose from. */
  readonly turnServers?: readonly TurnServer[]
  /** When the credentials expire, by the edge's clock. It is null if there is no TURN server. */
  readonly expiresAtMs: number | null
  /** The remaining lifetime of the credentials, for clients whose clock is wrong. */
  readonly lifetimeMs: number | null
}

/** Returns undefined unless the value is a list of ICE servers with valid URLs. */
export function parseIceServers(value: unknown): readonly IceServer[] | undefined {
  if (!Array.isArray(value)) {
    return undefined
  }

  return value.every(isIceServer) ? value : undefined
}

/** Returns the valid entries of a list of TURN servers, and ignores the others. */
export function parseTurnServers(value: unknown): readonly TurnServer[] {
  if (!Array.isArray(value)) {
    return []
  }

  return value.filter(
    (entry) =>
      typeof entry?.host === 'string' && Number.isFinite(entry.score) && isIceServer(entry.server),
  )
}

/** Returns the default prices if the value has no valid ones. */
export function parsePathInfo(value: unknown): PathInfo {
  const { centsMax, turnCents, site } = (value ?? {}) as Record<string, unknown>
  if (typeof centsMax !== 'number' || typeof turnCents !== 'number') {
    return DEFAULT_PATH_INFO
  }

  return typeof site === 'string' ? { centsMax, turnCents, site } : { centsMax, turnCents }
}

/** Returns undefined if the edge collects no statistics, or if the value is malformed. */
export function parseAttemptInfo(value: unknown): AttemptInfo | undefined {
  const { ticket, rarelyWorking } = (value ?? {}) as Record<string, unknown>
  if (typeof ticket !== 'string' || !Array.isArray(rarelyWorking)) {
    return undefined
  }

  return { ticket, rarelyWorking }
}

function isIceServer(value: unknown): value is IceServer {
  if (typeof value !== 'object' || value === null) {
    return false
  }

  const { urls, username, credential } = value as Record<string, unknown>
  const urlList = Array.isArray(urls) ? urls : [urls]
  const hasValidUrls = urlList.length > 0 && urlList.every(isIceUrl)

  return hasValidUrls && isOptionalString(username) && isOptionalString(credential)
}

function isIceUrl(value: unknown): boolean {
  return typeof value === 'string' && /^(stuns?|turns?):\S+$/.test(value)
}

function isOptionalString(value: unknown): boolean {
  return value === undefined || typeof value === 'string'
}
