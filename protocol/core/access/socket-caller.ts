// What the Worker tells a Durable Object about the client of a socket that it has admitted.

export interface SocketCaller {
  /** The fingerprint of the settings that admitted it (protocol/core/admission/fingerprint.ts). */
  readonly fingerprint?: string | undefined
  /** A keyed hash of its address. Absent if addresses are not limited. */
  readonly address?: string | undefined
  /** Its id on the blacklist, as base64url. For a client of another library this is a hash of its user, or else of its address. */
  readonly peer?: string | undefined
  /** Who pays for what it stores (protocol/core/edge/budget/budget.ts). */
  readonly payer?: number | undefined
  /** On a closed edge, when the access of another library's client ends. Waypost's own clients have leases instead. */
  readonly untilMs?: number | undefined
}

/** A query parameter of the object's request, with the caller as JSON. partyserver keeps the URL of a socket, but not its headers. */
const PARAMETER = '_waypost'

export function setSocketCaller(url: URL, caller: SocketCaller): void {
  url.searchParams.set(PARAMETER, JSON.stringify(caller))
}

export function socketCallerOf(url: string): SocketCaller {
  return JSON.parse(new URL(url).searchParams.get(PARAMETER) ?? '{}') as SocketCaller
}
