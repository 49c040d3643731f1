// Stores the keys that encrypt *presence*, the state that each member publishes in the room's
// member list. Presence stays there as it was encrypted, so we keep a key for as long as some
// member's entry uses it, and pass it on to newcomers.

import { type FrameKey, presenceKey } from './crypto/schedule.ts'
import { PRESENCE_KEYS_PER_GRANT, RETIRED_KEY_MS } from './limits.ts'
import type { MemberTable } from './members.ts'
import type { MemberHash } from './types.ts'

interface StoredKey {
  readonly key: FrameKey
  /** When we last received the key. It is kept for at least `RETIRED_KEY_MS` from then. */
  readonly addedAtMs: number
}

export class PresenceKeys {
  readonly #members: MemberTable
  readonly #keysById = new Map<string, StoredKey>()
  /** Asks the owner to call `sweep` when `RETIRED_KEY_MS` have passed since the given time. */
  readonly #scheduleSweep: (sinceMs: number) => void

  constructor(members: MemberTable, scheduleSweep: (sinceMs: number) => void) {
    this.#members = members
    this.#scheduleSweep = scheduleSweep
  }

  get(id: string): FrameKey | undefined {
    return this.#keysById.get(id)?.key
  }

  add(secret: Uint8Array, nowMs: number): void {
    const key = presenceKey(secret)
    this.#keysById.set(key.id, { key: this.get(key.id) ?? key, addedAtMs: nowMs })
    this.#scheduleSweep(nowMs)
  }

  /** Records which key a member's presence uses now. Its previous one may no longer be needed. */
  markUsed(hash: MemberHash, keyId: string, nowMs: number): void {
    const member = this.#members.findPresent(hash)
    if (member !== undefined && member.presenceKeyId !== keyId) {
      member.presenceKeyId = keyId
      this.#scheduleSweep(nowMs)
    }
  }

  /** Returns copies of the secrets that a newcomer needs besides that of the given key. */
  otherSecrets(keyId: string): Uint8Array[] {
    return [...this.#idsInUse()]
      .filter((id) => id !== keyId)
      .flatMap((id) => this.get(id) ?? [])
      .slice(0, PRESENCE_KEYS_PER_GRANT)
      .map(({ secret }) => secret.slice())
  }

  /** Erases the old keys that no member uses, apart from `idsToKeep`. */
  sweep(idsToKeep: readonly string[], nowMs: number): void {
    const idsInUse = this.#idsInUse()

    for (const [id, { key, addedAtMs }] of this.#keysById) {
      if (idsInUse.has(id) || idsToKeep.includes(id)) {
        continue
      }

      if (addedAtMs + RETIRED_KEY_MS <= nowMs) {
        key.secret.fill(0)
        this.#keysById.delete(id)
      } else {
        this.#scheduleSweep(addedAtMs)
      }
    }
  }

  eraseAll(): void {
    for (const { key } of this.#keysById.values()) {
      key.secret.fill(0)
    }

    this.#keysById.clear()
  }

  #idsInUse(): Set<string> {
    return new Set(this.#members.allPresent().flatMap(({ presenceKeyId }) => presenceKeyId ?? []))
  }
}
