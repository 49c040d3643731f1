// Relays *live* frames between the sockets of one document, on behalf of log-server.ts. These are
// encrypted edits and presence updates that the edge does not store. This class also tells each
// socket when others join or leave. A socket joins once it has read the whole log for the first
// time.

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
import { hasRight, type LogClient } from './log-client.ts'

/**
 * Encryption overhead allowed for in a live frame: the nonce, the tag, the MAC and the signature.
 */
const SEAL_OVERHEAD_BYTES = 128

export class LiveRelay {
  readonly #clients: ReadonlySet<LogClient>
  readonly #access: LogAccess
  /**
   * A socket's first presence frame includes its `Sender`, which identifies its peer and user. This
   * set holds the sockets whose `Sender` all others have received. It is lost in hibernation, after
   * which we simply send each `Sender` again.
   */
  readonly #introduced = new Set<LogClient>()

  constructor(clients: ReadonlySet<LogClient>, access: LogAccess) {
    this.#clients = clients
    this.#access = access
  }

  /** Call this when a socket has closed. */
  remove(client: LogClient): void {
    this.#introduced.delete(client)
    this.leave(client)
  }

  /** A frame that its sender has no right to send is dropped without an answer. */
  relay(client: LogClient, { kind, payload }: DocumentFrame): void {
    if (payload.length > LIVE_BYTES_MAX + SEAL_OVERHEAD_BYTES) {
      return client.close('too-large')
    }

    // The address is the number by which the other sockets know this one.
    const { address, getsLiveFrames } = client.record
    if (!getsLiveFrames) {
      return
    }

    // A live edit requires write access, because the members who receive the edit may append it to
    // the log.
    if (kind === 'edit' && this.#access.mayWrite(client)) {
      this.#broadcast(documentFrame(kind, address, payload), client)
    }

    if (kind === 'presence' && hasRight(client, 'presence')) {
      const sender = this.#introduced.has(client) ? NO_BYTES : encodeSender(client.sender())
      const relayed = encode(RELAYED_PRESENCE, { sender, sealed: payload })
      this.#introduced.add(client)
      this.#broadcast(documentFrame(kind, address, relayed), client)
    }
  }

  /** Tells a socket how the others see it. */
  sendSelf(client: LogClient): void {
    client.send(documentFrame('self', 0, encodeSender(client.sender())))
  }

  /** Starts relaying frames to and from a socket. The others answer with their presence. */
  join(client: LogClient): void {
    client.record.getsLiveFrames = true

    // Everyone must introduce themselves again to the newcomer.
    this.#introduced.clear()

    // The number in a `joined` frame is a count.
    const otherCount = [...this.#clients].filter(({ record }) => record.getsLiveFrames).length - 1
    client.send(documentFrame('joined', otherCount))
    this.#broadcast(documentFrame('joined', otherCount), client)
  }

  /** Updates what the other sockets know about one whose rights or claims have changed. */
  announceNewAccess(client: LogClient): void {
    if (!client.record.getsLiveFrames) {
      return
    }

    // A `left` frame makes the others forget the presence that the client may no longer show.
    if (!hasRight(client, 'presence')) {
      this.leave(client)
    }

    // The client still gets live frames, and its next presence frame carries its new claims.
    this.sendSelf(client)
    this.join(client)
  }

  leave({ record }: LogClient): void {
    if (!record.getsLiveFrames) {
      return
    }

    record.getsLiveFrames = false
    this.#broadcast(documentFrame('left', record.address))
  }

  #broadcast(frame: Uint8Array, except?: LogClient): void {
    for (const client of this.#clients) {
      if (client.record.getsLiveFrames && client !== except) {
        client.send(frame)
      }
    }
  }
}
