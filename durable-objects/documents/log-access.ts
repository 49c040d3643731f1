// Decides who a caller of a document's log is, and what it may do. log-server.ts asks this class
// before it serves or accepts entries, and live-relay.ts before it relays an edit.
//
// The *roster* is the document's signed list of members and invitations, with a *slot* for each. A
// caller names its slot by presenting an *access key*, whose hash the slot contains.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { PlatformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import type { Denial } from '../../protocol/documents/frames.ts'
import { INVITATION_LIFETIME_MS } from '../../protocol/documents/limits.ts'
import { isPasswordSlot, type RosterSlot } from '../../protocol/documents/roster-slot.ts'
import { type Caller, type KeyStanding, type LogClient, lacksRight } from './log-client.ts'
import type { LogStore } from './log-store.ts'

export function isLogDenial(outcome: RosterSlot | Denial): outcome is Denial {
  return typeof outcome === 'string'
}

interface AccessOptions {
  readonly suite: PlatformSuite
  nowMs(): number
}

export class LogAccess {
  readonly #log: LogStore
  readonly #options: AccessOptions

  constructor(log: LogStore, options: AccessOptions) {
    this.#log = log
    this.#options = options
  }

  /**
   * Finds the member or invitation that an access key belongs to, or the slot that an admin has
   * added for the caller's peer id.
   */
  async findSlot(accessKey: Uint8Array, peer: Uint8Array = NO_BYTES): Promise<RosterSlot | Denial> {
    const hash = await this.#options.suite.hash.sha256(accessKey)
    const { roster } = this.#log
    const callerSlots = roster.slots.filter(
      (slot) => equalBytes(slot.accessHash, hash) || (slot.isAdded && equalBytes(slot.id, peer)),
    )

    const isValid = (slot: RosterSlot) => roster.isActive(slot.number) && !this.hasExpired(slot)
    const current = callerSlots.findLast(isValid)
    return current ?? this.explainDenial(callerSlots.at(-1))
  }

  /** Checks write access for a request that has no socket, such as an attachment's upload. */
  async isWriter(accessKey: Uint8Array, caller: Caller): Promise<boolean> {
    const slot = await this.authenticate(accessKey, caller)
    return !isLogDenial(slot) && this.maySeeContent(slot) && slot.role !== 'read'
  }

  /**
   * Finds the caller's slot, and checks that the caller may use it. On an edge with logins, a
   * member's keys work only with a token of that member's user. Otherwise, whoever has stolen a
   * device could keep using its keys by logging in with another account. Pass `checkedSlot` if this
   * socket has already passed that check for a slot.
   */
  async authenticate(
    accessKey: Uint8Array,
    caller: Caller,
    checkedSlot?: number,
  ): Promise<RosterSlot | Denial> {
    const slot = await this.findSlot(accessKey, caller.peer?.())
    if (isLogDenial(slot) || slot.number === checkedSlot) {
      return slot
    }

    const standing = await this.checkKeyStanding(slot, caller)
    return standing === 'usable' ? slot : 'unknown'
  }

  /**
   * Returns whether the caller may use the slot's key, or whether it belongs to another user. Most
   * cases need no lookup: the caller's own key is always usable, and the key of a password, a group
   * or an invitation belongs to no user.
   */
  async checkKeyStanding(slot: RosterSlot, caller: Caller): Promise<KeyStanding> {
    const isIdentity = !isPasswordSlot(slot) && !slot.isGroup && slot.invitation === undefined
    if (!isIdentity || equalBytes(slot.id, caller.peer?.() ?? NO_BYTES)) {
      return 'usable'
    }

    const standing = await caller.checkKeyStanding?.(slot.id)
    return standing ?? 'usable'
  }

  /** Returns the reason to give a caller whose slot has ended, or who never had one. */
  explainDenial(ended: RosterSlot | undefined): Denial {
    if (ended === undefined) {
      return 'unknown'
    }

    return this.#log.roster.successorOf(ended) ? 'replaced' : 'removed'
  }

  /** Returns the socket's slot, if it may see the content. */
  findMember({ record }: LogClient): RosterSlot | undefined {
    const slot = record.slot === undefined ? undefined : this.#log.roster.slots[record.slot]
    return slot && this.maySeeContent(slot) ? slot : undefined
  }

  /** The holder of an invitation sees no content, and nobody sees that of a deleted document. */
  maySeeContent({ invitation }: RosterSlot): boolean {
    return invitation === undefined && !this.#log.roster.isDeleted
  }

  isAdmin(client: LogClient): boolean {
    return this.findMember(client)?.role === 'admin'
  }

  mayWrite(client: LogClient): boolean {
    const role = this.findMember(client)?.role ?? 'read'
    return role !== 'read' && !lacksRight(client, 'send')
  }

  /** Only invitations expire. Their time counts from when the edge stored them. */
  hasExpired(slot: RosterSlot | undefined): boolean {
    if (slot?.invitation === undefined) {
      return false
    }

    return this.#options.nowMs() > this.#log.storedAtMs(slot.since) + INVITATION_LIFETIME_MS
  }
}
