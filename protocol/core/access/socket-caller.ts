// The Worker admits a socket, but a Durable Object then holds it and must know who its client is.
// The Worker therefore adds that information to the URL which it forwards (`setSocketCaller`), and
// the object reads it from there (`getSocketCaller`).

import { type Payer, type StoredPayer, toStoredPayer } from '../edge/allowance/payer.ts'
import type { TokenInfo } from './revocation.ts'

export interface SocketCaller extends StoredPayer {
  /**
   * The hash of the settings under which the client was admitted
   * (protocol/core/admission/settings-hash.ts).
   */
  readonly settingsHash?: string | undefined
  /** A keyed hash of the client's IP address. It is absent if there are no per-address limits. */
  readonly address?: string | undefined
  /**
   * The id under which the client can be blacklisted, in base64url. For a client of another
   * library, it is a hash of the user id, or of the IP address if there is no user.
   */
  readonly peer?: string | undefined
  /**
   * On a closed edge, the time at which access expires for a client of another library. Waypost
   * clients use leases instead.
   */
  readonly untilMs?: number | undefined
  /**
   * Identifies the token of a user who connects with another library, so that it can be revoked.
   * Waypost clients have this in their lease (lease.ts).
   */
  readonly tokenInfo?: TokenInfo | undefined
}

/** The caller as the Worker describes it, which must say who pays for the client's writes. */
export interface AdmittedCaller extends Omit<SocketCaller, 'payer'> {
  readonly payer: Payer
}

/**
 * The status with which an object tells the Worker that it has no room for a client of another
 * library.
 */
export const OBJECT_FULL_STATUS = 503

/**
 * The query parameter that carries the caller as JSON. A header would not work, because partyserver
 * keeps only the URL of a socket.
 */
const PARAMETER = '_waypost'

export function setSocketCaller(url: URL, caller: AdmittedCaller): void {
  const forwarded: SocketCaller = { ...caller, ...toStoredPayer(caller.payer) }
  url.searchParams.set(PARAMETER, JSON.stringify(forwarded))
}

export function getSocketCaller(url: string): SocketCaller {
  const json = new URL(url).searchParams.get(PARAMETER) ?? '{}'
  return JSON.parse(json) as SocketCaller
}
