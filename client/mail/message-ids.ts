// Ids of received messages. A message that was sent over a link and then mailed is given to the application once, in this run of the
// client and in later ones. An id counts for its sender only, so no peer can use up the ids of another.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { concat } from '../../protocol/core/crypto/suite.ts'
import { type PeerId, parsePeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_IDS_REMEMBERED } from '../../protocol/mail/device-limits.ts'
import { MESSAGE_ID_BYTES } from '../../protocol/mail/envelope-content.ts'
import type { Storage } from '../core/index.ts'
import { type Changes, IDS, numbered, numberOf } from './storage.ts'

/** Of the sender's PeerId. Two keys whose ids share 96 bits cannot be found. */
const SENDER_BYTES = 12
const ENTRY_BYTES = SENDER_BYTES + MESSAGE_ID_BYTES
/** Entries in a block. Each commit rewrites the newest block, which is 7 KiB when it is full. */
const BLOCK_ENTRIES = 256
const BLOCKS_MAX = MAIL_IDS_REMEMBERED / BLOCK_ENTRIES

export class MessageIds {
  readonly #known = new Set<string>()
  readonly #blocks = new Map<number, Uint8Array[]>()
  #newest = 0
  readonly #unsaved = new Set<number>()

  static async restore(storage: Storage): Promise<MessageIds> {
    const ids = new MessageIds()
    for (const [name, bytes] of await storage.list(IDS)) {
      const number = numberOf(IDS, name)
      const entries: Uint8Array[] = []
      for (let at = 0; at + ENTRY_BYTES <= bytes.length; at += ENTRY_BYTES)
        entries.push(bytes.slice(at, at + ENTRY_BYTES))
      ids.#blocks.set(number, entries)
      ids.#newest = Math.max(ids.#newest, number)
      for (const entry of entries) ids.#known.add(toBase64url(entry))
    }
    return ids
  }

  /** Returns false if the id was known. */
  add(from: PeerId, id: Uint8Array): boolean {
    const entry = entryOf(from, id)
    const text = toBase64url(entry)
    if (this.#known.has(text)) return false
    this.#known.add(text)
    const block = this.#blocks.get(this.#newest) ?? []
    this.#blocks.set(this.#newest, block)
    block.push(entry)
    this.#unsaved.add(this.#newest)
    if (block.length >= BLOCK_ENTRIES) this.#newest++
    return true
  }

  has(from: PeerId, id: Uint8Array): boolean {
    return this.#known.has(toBase64url(entryOf(from, id)))
  }

  /** Adds new ids to a commit, and deletes the oldest. */
  save(changes: Changes): void {
    for (const number of this.#unsaved)
      changes.set(numbered(IDS, number), concat(this.#blocks.get(number) ?? []))
    this.#unsaved.clear()
    for (const [number, entries] of this.#blocks) {
      if (number > this.#newest - BLOCKS_MAX) continue
      for (const entry of entries) this.#known.delete(toBase64url(entry))
      this.#blocks.delete(number)
      changes.set(numbered(IDS, number), undefined)
    }
  }

  /** The commit failed. The next one saves its ids again. */
  unsaved(changes: Changes): void {
    for (const [name, value] of changes)
      if (name.startsWith(IDS) && value !== undefined) this.#unsaved.add(numberOf(IDS, name))
  }
}

function entryOf(from: PeerId, id: Uint8Array): Uint8Array {
  return concat([parsePeerId(from).subarray(0, SENDER_BYTES), id])
}
