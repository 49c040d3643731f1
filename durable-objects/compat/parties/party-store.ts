// Where `CompatSockets` keeps its state for the sockets of a partyserver object. partyserver owns
// their real tags and attachments, so we keep ours in memory. After hibernation they are rebuilt
// from each socket's URL, to which the Worker has added what it knows about the client.

import { getSocketCaller, type SocketCaller } from '../../../protocol/core/access/socket-caller.ts'
import { COMPAT_VERSION, type CompatState } from '../../core/compat-sockets.ts'
import type { SocketStore } from '../../core/socket-store.ts'
import type { Tags } from '../../core/socket-tags.ts'

/** A WebSocket as partyserver hands it out. */
interface Connection extends WebSocket {
  readonly uri: string | null
}

export function getCallerFromUrl(socket: WebSocket): SocketCaller {
  const { uri } = socket as Connection
  return uri ? getSocketCaller(uri) : {}
}

export class PartyStore implements SocketStore {
  readonly #attachments = new Map<WebSocket, unknown>()
  readonly #tags = new WeakMap<WebSocket, Tags>()

  /** Adds the sockets that the object had when it woke. */
  load(sockets: Iterable<WebSocket>): void {
    for (const socket of sockets) {
      const state: CompatState<never> = {
        activeAtMs: Date.now(),
        grant: getCallerFromUrl(socket).grant,
      }
      this.#attachments.set(socket, state)
    }
  }

  list(): WebSocket[] {
    return [...this.#attachments.keys()]
  }

  listTagged(name: string, value: string | number): WebSocket[] {
    return this.list().filter((socket) => this.readTags(socket)[name] === value)
  }

  readTags(socket: WebSocket): Tags {
    let tags = this.#tags.get(socket)
    if (tags === undefined) {
      const { address, peer, payer, untilMs, fingerprint } = getCallerFromUrl(socket)
      tags = { address, peer, payer, untilMs, fingerprint, version: COMPAT_VERSION }
      this.#tags.set(socket, tags)
    }

    return tags
  }

  readAttachment(socket: WebSocket): unknown {
    return this.#attachments.get(socket) ?? null
  }

  writeAttachment(socket: WebSocket, attachment: unknown): void {
    this.#attachments.set(socket, attachment)
  }

  clearAttachment(socket: WebSocket): void {
    this.#attachments.delete(socket)
  }
}
