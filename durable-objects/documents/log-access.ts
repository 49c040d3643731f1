// Decides who a caller of a document's log is, and what it may do. log-server.ts asks this class
// before it serves or accepts entries, and live-relay.ts before it relays an edit.
//
// The *roster* is the document's signed list of members and invitations, with a *slot* for each. A
// caller names its slot by presenting an *access key*, whose hash the slot contains. A member whom
// an admin has added without an invitation is recognized by its authenticated peer id instead.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import type { PlatformSuite } from '../../protocol/core/crypto/platform-suite.ts'
import type { Denial } from '../../protocol/documents/frames.ts'
import { INVITATION_LIFETIME_MS } from '../../protocol/documents/limits.ts'
import { type RosterSlot, slotKind } from '../../protocol/documents/roster-slot.ts'
import type { KeyStatus, LogCaller } from './log-caller.ts'
import { hasRight, type LogClient } from './log-client.ts'
import type { LogStore } from './log-store.ts'

export function isLogDenial(outcome: RosterSlot | Denial): outcome is Denial {
  return typeof outcome === 'string'
}

/**
 * In a room's document, all writers share one *group* slot and its key, and all readers another.
 * Returns true if the client's slot does not match its token. A user who has lost the right to send
 * must stop using the writers' key. A user who has gained it must fetch that key in order to write.
 */
export function hasWrongRole(client: LogClient, { isGroup, role }: RosterSlot): boolean {
  if (!isGroup) {
    return false
  }

  const isWritersSlot = role === 'write'
  const tokenAllowsWriting = hasRight(client, 'send')
  return isWritersSlot !== tokenAllowsWriting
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

  // ---- who is asking ----------------------------------------------------------------------------

  /**
   * Finds the caller's slot, and checks that the caller may use it. On an edge with logins, a
   * member's keys work only with a token of that member's user. Otherwise, whoever has stolen a
   * device could keep using its keys by logging in with another account. Pass `checkedSlotNumber`
   * if this socket has already passed that check for a slot.
   */
  async authenticate(
    accessKey: Uint8Array,
    caller: LogCaller,
    checkedSlotNumber?: number,
  ): Promise<RosterSlot | Denial> {
    const slot = await this.#findSlot(accessKey, caller.peerId())
    if (isLogDenial(slot) || slot.number === checkedSlotNumber) {
      return slot
    }

    const status = await this.checkKeyStatus(slot, caller)
    return status === 'usable' ? slot : 'unknown'
  }

  async #findSlot(accessKey: Uint8Array, peerId: Uint8Array): Promise<RosterSlot | Denial> {
    const hash = await this.#options.suite.hash.sha256(accessKey)
    const { roster } = this.#log
    const callerSlots = roster.slots.filter(
      (slot) =>
        equalBytes(slot.accessHash, hash) || (slot.isAddedByAdmin && equalBytes(slot.id, peerId)),
    )

    const isValid = (slot: RosterSlot) => roster.isActive(slot.number) && !this.hasExpired(slot)
    const current = callerSlots.findLast(isValid)
    return current ?? this.explainDenial(callerSlots.at(-1))
  }

  /** Resolves to `usable`, unless the slot's key belongs to another user than the caller's. */
  async checkKeyStatus(slot: RosterSlot, caller: LogCaller): Promise<KeyStatus> {
    // The key of a password, a group or an invitation belongs to no user.
    const isCallersOwn = equalBytes(slot.id, caller.peerId())
    if (slotKind(slot) !== 'member' || isCallersOwn) {
      return 'usable'
    }

    return caller.lookUpKeyStatus(slot.id)
  }

  /** Returns the reason to give a caller whose slot has ended, or who never had one. */
  explainDenial(ended: RosterSlot | undefined): Denial {
    if (ended === undefined) {
      return 'unknown'
    }

    return this.#log.roster.successorOf(ended) ? 'replaced' : 'removed'
  }

  // ---- what they may do -------------------------------------------------------------------------

  /** Returns the socket's slot, if it may see the content. */
  findMember({ record }: LogClient): RosterSlot | undefined {
    const slotNumber = record.slot
    const slot = slotNumber === undefined ? undefined : this.#log.roster.slots[slotNumber]
    return slot && this.maySeeContent(slot) ? slot : undefined
  }

  /** The holder of an invitation sees no content, and nobody sees that of a deleted document. */
  maySeeContent({ invitation }: RosterSlot): boolean {
    return invitation === undefined && !this.#log.roster.isDeleted
  }

  isAdmin(client: LogClient): boolean {
    return this.findMember(client)?.role === 'admin'
  }

  /** Both the socket's role and its token must allow writing. */
  mayWrite(client: LogClient): boolean {
    const role = this.findMember(client)?.role ?? 'read'
    return role !== 'read' && hasRight(client, 'send')
  }

  /**
   * Checks the role behind an HTTP request, such as an attachment's upload. The Worker has already
   * checked that the request's token allows writing.
   */
  async hasWriterRole(accessKey: Uint8Array, caller: LogCaller): Promise<boolean> {
    const slot = await this.authenticate(accessKey, caller)
    return !isLogDenial(slot) && this.maySeeContent(slot) && slot.role !== 'read'
  }

  /** Only invitations expire. Their time counts from when the edge stored them. */
  hasExpired(slot: RosterSlot | undefined): boolean {
    if (slot?.invitation === undefined) {
      return false
    }

    return this.#options.nowMs() > this.#log.rosterStore.addedAtMs(slot) + INVITATION_LIFETIME_MS
  }
}
