// Where an object's sockets, their tags and their attachments are kept while it hibernates. The
// platform stores a list of strings with each socket and can find sockets by them, so each tag
// becomes `name:value`.

import type { SocketCaller } from '../../../protocol/core/access/socket-caller.ts'

export interface Tags extends Omit<SocketCaller, 'tokenInfo'> {
  readonly version?: number
  readonly openedAtMs?: number
  readonly leaseId?: string | undefined
  readonly [name: string]: string | number | undefined
}

export interface SocketStore {
  /** Lists the open sockets. It may include some that are closing. */
  list(): WebSocket[]
  /**
   * Lists the sockets whose tag `name` has this value, including those that we have closed but
   * whose clients have not answered.
   */
  listTagged(name: string, value: string | number): WebSocket[]
  readTags(socket: WebSocket): Tags
  /** Returns null if the socket has no attachment. */
  readAttachment(socket: WebSocket): unknown
  writeAttachment(socket: WebSocket, attachment: unknown): void
  clearAttachment(socket: WebSocket): void
}

/** The usual store, which is Cloudflare's hibernation API. */
export class PlatformStore implements SocketStore {
  readonly #ctx: DurableObjectState

  constructor(ctx: DurableObjectState) {
    this.#ctx = ctx
  }

  list(): WebSocket[] {
    return this.#ctx.getWebSockets()
  }

  listTagged(name: string, value: string | number): WebSocket[] {
    return this.#ctx.getWebSockets(`${name}:${value}`)
  }

  readTags(socket: WebSocket): Tags {
    return decodeTags(this.#ctx.getTags(socket))
  }

  readAttachment(socket: WebSocket): unknown {
    return socket.deserializeAttachment()
  }

  writeAttachment(socket: WebSocket, attachment: unknown): void {
    socket.serializeAttachment(attachment)
  }

  clearAttachment(socket: WebSocket): void {
    socket.serializeAttachment(null)
  }
}

const NUMERIC_TAGS = ['version', 'openedAtMs', 'untilMs', 'payer']

export function encodeTags(tags: Tags): string[] {
  return Object.entries(tags)
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => `${name}:${value}`)
}

function decodeTags(encoded: readonly string[]): Tags {
  const tags: Record<string, string | number> = {}

  // partyserver adds a connection's id, which has no colon.
  for (const tag of encoded.filter((each) => each.includes(':'))) {
    const colon = tag.indexOf(':')
    const name = tag.slice(0, colon)
    const value = tag.slice(colon + 1)
    tags[name] = NUMERIC_TAGS.includes(name) ? Number(value) : value
  }

  return tags
}
