// The fixed facts about a hibernating WebSocket, such as who opened it. The platform stores a list
// of strings with each socket and can find sockets by them, so each fact becomes `name:value`.

import type { SocketCaller } from '../../protocol/core/access/socket-caller.ts'

export interface Tags extends Omit<SocketCaller, 'grant'> {
  readonly version?: number
  readonly openedAtMs?: number
  readonly leaseId?: string | undefined
  readonly [name: string]: string | number | undefined
}

const NUMERIC_TAGS = ['version', 'openedAtMs', 'untilMs', 'payer']

export function encodeTags(tags: Tags): string[] {
  return Object.entries(tags)
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => `${name}:${value}`)
}

export function decodeTags(encoded: readonly string[]): Tags {
  const tags: Record<string, string | number> = {}
  for (const tag of encoded) {
    const colon = tag.indexOf(':')
    const name = tag.slice(0, colon)
    const value = tag.slice(colon + 1)
    tags[name] = NUMERIC_TAGS.includes(name) ? Number(value) : value
  }

  return tags
}

/** Returns the keyed hash of the client's IP address, or undefined if that is not rate limited. */
export function ipHashOf(tags: Tags): string | undefined {
  return tags.address
}
