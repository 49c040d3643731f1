// Where an object's sockets and their data are kept while it hibernates. A socket's *tags* never
// change, and identify its client. Its *attachment* is a small value that the object may rewrite.

import { decodeTags, type Tags } from './socket-tags.ts'

export interface SocketStore {
  /** Lists all sockets, including those that we have closed but whose clients have not answered. */
  list(): WebSocket[]
  /** Like `list`, but only the sockets whose tag `name` has this value. */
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
