// What the Worker tells a Durable Object about an admitted client of another library.

export interface CompatClient {
  /** The end of its access. Absent on an open edge. */
  readonly untilMs?: number | undefined
  /** A keyed hash of its address. Absent if addresses are not limited. */
  readonly address?: string | undefined
  /** Its id on the blacklist, as base64url: a hash of its user, or else of its address. */
  readonly peer?: string | undefined
  /** Who pays for what it stores (protocol/core/budget/budget.ts). */
  readonly payer?: number | undefined
}

/** A query parameter of the object's request, with the client as JSON. partyserver keeps the URL of a socket, but no headers. */
const PARAMETER = '_waypost'

export function setCompatClient(url: URL, client: CompatClient): void {
  url.searchParams.set(PARAMETER, JSON.stringify(client))
}

export function compatClientOf(url: string): CompatClient {
  return JSON.parse(new URL(url).searchParams.get(PARAMETER) ?? '{}') as CompatClient
}
