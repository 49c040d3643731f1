// Relays live frames, which are encrypted edits and presence that the edge does not store, and
// tells each socket when others join or leave. Only sockets that have read the whole log once take
// part. Those are called *present*.

import { encode } from '../../protocol/core/base/codec.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import {
  type DocumentFrame,
  documentFrame,
  encodeSender,
  RELAYED_PRESENCE,
} from '../../protocol/documents/frames.ts'
import { LIVE_BYTES_MAX } from '../../protocol/documents/limits.ts'
import type { LogAccess } from './log-access.ts'
import { type LogClient, lacksRight } from './log-client.ts'

/**
 * Encryption overhead allowed for in a live frame: the nonce, the tag, the MAC and the signature.
 */
const SEAL_BYTES = 128

export class LiveRelay {
  readonly #clients: ReadonlySet<LogClient>
  readonly #access: LogAccess
  /** The sockets whose Sender all others know. After hibernation, we simply send it again. */
  readonly #introduced = new Set<LogClient>()

  constructor(clients: ReadonlySet<LogClient>, access: LogAccess) {
    this.#clients = clients
    this.#access = access
  }

  /** Call this when a socket has closed. */
  remove(client: LogClient): void {
    this.#introduced.delete(client)
    this.endPresence(client)
  }

  relay(client: LogClient, { kind, payload }: DocumentFrame): void {
    if (payload.length > LIVE_BYTES_MAX + SEAL_BYTES) {
      return client.close('too-large')
    }

    const { address, isPresent } = client.record
    if (!isPresent) {
      return
    }

    // A live edit requires write access, because the members who receive the edit may append it to
    // the log.
    if (kind === 'edit' && this.#access.mayWrite(client)) {
      this.#broadcast(documentFrame(kind, address, payload), client)
    }

    if (kind === 'presence' && !lacksRight(client, 'presence')) {
      const sender = this.#introduced.has(client) ? NO_BYTES : encodeSender(client.sender())
      const relayed = encode(RELAYED_PRESENCE, { sender, sealed: payload })
      this.#introduced.add(client)
      this.#broadcast(documentFrame(kind, address, relayed), client)
    }
  }

  /** Everybody answers `joined` with their presence, which introduces them to the new socket. */
  beginPresence(client: LogClient): void {
    client.record.isPresent = true
    this.#introduced.clear()

    const others = [...this.#clients].filter(({ record }) => record.isPresent).length - 1
    client.send(documentFrame('joined', others, encodeSender(client.sender())))
    this.#broadcast(documentFrame('joined', others), client)
  }

  endPresence({ record }: LogClient): void {
    if (!record.isPresent) {
      return
    }

    record.isPresent = false
    this.#broadcast(documentFrame('left', record.address))
  }

  #broadcast(frame: Uint8Array, sender?: LogClient): void {
    for (const client of this.#clients) {
      if (client.record.isPresent && client !== sender) {
        client.send(frame)
      }
    }
  }
}
