// Remembers which private messages have arrived, also across restarts. A sender resends a message
// until it is confirmed, and stamps each copy with a later time. A copy whose time is not later
// than that of one we have seen must have been replayed by someone else.

import { Reader, Writer } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { EnvelopeBody } from '../../../protocol/experimental/private/crypto/envelope.ts'
import type { Storage } from '../../host/index.ts'

const KEY_PREFIX = 'seen/'
/** Maximum number of messages to remember. Once one is evicted, it could be replayed. */
const SEEN_MAX = 4_096

/** Returns the key that all copies of a message share. */
export function messageKey({ from, id }: EnvelopeBody): string {
  return `${KEY_PREFIX}${from.id}.${toBase64url(id)}`
}

export class SeenMessages {
  readonly #storage: Storage
  /** When the latest copy of each message was sent. The oldest message comes first. */
  readonly #sentAtMs: Map<string, number>

  private constructor(storage: Storage, sentAtMs: Map<string, number>) {
    this.#storage = storage
    this.#sentAtMs = sentAtMs
  }

  static async open(storage: Storage): Promise<SeenMessages> {
    const stored = await storage.list(KEY_PREFIX)
    const entries = stored.map(([key, bytes]) => ({ key, sentAtMs: new Reader(bytes).u64() }))
    entries.sort((a, b) => a.sentAtMs - b.sentAtMs)

    return new SeenMessages(storage, new Map(entries.map(({ key, sentAtMs }) => [key, sentAtMs])))
  }

  /** Notes a copy in memory, and returns how it relates to the earlier ones. */
  add(key: string, sentAtMs: number): 'first' | 'resent' | 'replayed' {
    const lastSentAtMs = this.#sentAtMs.get(key)
    if (lastSentAtMs !== undefined && sentAtMs <= lastSentAtMs) {
      return 'replayed'
    }

    this.#sentAtMs.set(key, sentAtMs)
    return lastSentAtMs === undefined ? 'first' : 'resent'
  }

  /** Stores what we know about a message, and evicts the oldest one if there are too many. */
  async persist(key: string): Promise<void> {
    const changes = new Map<string, Uint8Array | undefined>()

    const sentAtMs = this.#sentAtMs.get(key)
    if (sentAtMs !== undefined) {
      changes.set(key, new Writer().u64(sentAtMs).done())
    }

    const [oldest] = this.#sentAtMs.keys()
    if (this.#sentAtMs.size > SEEN_MAX && oldest !== undefined) {
      this.#sentAtMs.delete(oldest)
      changes.set(oldest, undefined)
    }

    await this.#storage.commit(changes)
  }
}
