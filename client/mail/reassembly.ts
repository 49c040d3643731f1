// Messages that came in several parts, until they are complete. The parts lie in the storage; memory knows which there are, and their
// sizes. The number of incomplete messages is limited, for each peer and in total.

import type { DropReason } from '../../protocol/core/base/drops.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { concat } from '../../protocol/core/crypto/suite.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  MAIL_MESSAGE_BYTES_MAX,
  MAIL_PARTIALS_MAX,
  MAIL_PARTIALS_OF_PEER_MAX,
  MAIL_PARTS_MAX,
} from '../../protocol/mail/device-limits.ts'
import type { MailPart } from '../../protocol/mail/envelope-content.ts'
import type { Storage } from '../core/index.ts'
import { type Changes, PART, partName } from './storage.ts'

interface IncompleteMessage {
  readonly from: string
  /** Sizes of the parts, by index. */
  readonly sizes: Map<number, number>
}

export class Reassembly {
  readonly #storage: Storage
  /** By peer and message, the oldest first. */
  readonly #messages = new Map<string, IncompleteMessage>()

  constructor(storage: Storage) {
    this.#storage = storage
  }

  async restore(): Promise<void> {
    for (const [name, bytes] of await this.#storage.list(PART)) {
      const [from = '', id = '', index] = name.slice(PART.length).split('/')
      this.#at(from, id).sizes.set(Number(index), bytes.length)
    }
  }

  /** Returns the whole message if this was its last part, or why the message was dropped. Otherwise adds the part to the commit. */
  async add(from: PeerId, part: MailPart, changes: Changes): Promise<Uint8Array | DropReason | undefined> {
    const { index, count, bytes } = part
    const id = toBase64url(part.id)
    if (count > MAIL_PARTS_MAX) return 'too-large'
    const { sizes } = this.#at(from, id)
    sizes.set(index, bytes.length)
    if ([...sizes.values()].reduce((sum, size) => sum + size, 0) > MAIL_MESSAGE_BYTES_MAX) {
      this.#delete(`${from}/${id}`, changes)
      return 'too-large'
    }
    changes.set(partName(from, id, index), bytes.slice())
    const indices = Array.from({ length: count }, (_, i) => i)
    if (!indices.every((i) => sizes.has(i))) return this.#deleteTooMany(from, changes)
    const parts = await Promise.all(
      indices.map((i) => {
        const name = partName(from, id, i)
        return changes.get(name) ?? this.#storage.get(name)
      }),
    )
    this.#delete(`${from}/${id}`, changes)
    // If the storage lost a part, the message cannot be completed any more.
    return parts.every((part) => part !== undefined) ? concat(parts) : 'malformed'
  }

  #at(from: string, id: string): IncompleteMessage {
    const key = `${from}/${id}`
    const message = this.#messages.get(key) ?? { from, sizes: new Map() }
    this.#messages.set(key, message)
    return message
  }

  #deleteTooMany(from: PeerId, changes: Changes): DropReason | undefined {
    const ofPeer = [...this.#messages].filter(([, message]) => message.from === from)
    const isTooManyOfPeer = ofPeer.length > MAIL_PARTIALS_OF_PEER_MAX
    if (!isTooManyOfPeer && this.#messages.size <= MAIL_PARTIALS_MAX) return undefined
    const [oldest] = isTooManyOfPeer ? ofPeer : this.#messages
    if (oldest !== undefined) this.#delete(oldest[0], changes)
    return 'too-much-held'
  }

  #delete(key: string, changes: Changes): void {
    for (const index of this.#messages.get(key)?.sizes.keys() ?? [])
      changes.set(`${PART}${key}/${index}`, undefined)
    this.#messages.delete(key)
  }
}
