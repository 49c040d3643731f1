// The keys that a member has, and the rule that decides whether it may send under them.
//
// An *epoch* is one chain of keys (chain.ts), which gains a key whenever a member joins. Its
// *holders* are the members that may have its keys, and an *outsider* is a holder that is not in
// the room.
//
// An outsider could still read what we send. We tolerate that for a *grace period*, which ends
// `FORMER_HOLDER_MS` (30 seconds) after it left, or at once if it was revoked. Then we stop sending
// under that epoch. The rule uses only our own clock and our own view of the room.
//
// A malicious edge could show a peer of its own to just one member, and obtain the key from that
// member. The others would then find a holder that they never saw in the room. So we treat such a
// holder as an outsider that left when we first entered.

import { NEVER } from '../../base/units.ts'
import type { KeyChain } from './chain.ts'
import type { FrameKey } from './crypto/schedule.ts'
import { EPOCH_USE_MS, FORMER_HOLDER_MS, KEPT_EPOCHS_MAX, RETIRED_KEY_MS } from './limits.ts'
import type { MemberTable } from './members.ts'
import { PresenceKeys } from './presence-keys.ts'
import type { FrameKind, MemberHash } from './types.ts'

export interface Epoch {
  readonly chain: KeyChain
  /** When the grace period of each outsider ends. */
  readonly outsiders: Map<MemberHash, number>
  /**
   * A `candidate` has been obtained or created, and can still become current. A `retired` epoch
   * cannot, and is kept only to read late frames.
   */
  state: 'candidate' | 'current' | 'retired'
  /** When it entered its state. */
  sinceMs: number
  /** When we first saw a frame under one of its keys, or `NEVER`. */
  firstUsedAtMs: number
}

/** The time from which we may no longer send under an epoch's keys. */
export function sendDeadlineMs({ chain, outsiders, firstUsedAtMs }: Epoch): number {
  // A full chain cannot advance for further joins, so its deadline has always passed.
  return chain.isFull
    ? Number.NEGATIVE_INFINITY
    : Math.min(earliest(outsiders.values()), firstUsedAtMs + EPOCH_USE_MS)
}

/** Returns `NEVER`, which is infinity, if there are no times. */
function earliest(times: Iterable<number>): number {
  let earliestMs = NEVER
  for (const timeMs of times) {
    earliestMs = Math.min(earliestMs, timeMs)
  }

  return earliestMs
}

/** Makes the member an outsider. If it is one already, its grace period can only get shorter. */
function limitGrace({ outsiders }: Epoch, member: MemberHash, graceEndMs: number): void {
  outsiders.set(member, Math.min(outsiders.get(member) ?? NEVER, graceEndMs))
}

export class KeyStore {
  /** Each epoch has one further key for the members' presence, which can outlive the epoch. */
  readonly presenceKeys: PresenceKeys
  readonly #members: MemberTable
  /** The oldest comes first. */
  #epochs: Epoch[] = []
  #current: Epoch | undefined
  /** When the grace period ends for the holders that we never saw. */
  #unseenGraceEndMs = NEVER
  #sweepAtMs = NEVER

  constructor(members: MemberTable) {
    this.#members = members
    this.presenceKeys = new PresenceKeys(members, (sinceMs) => this.#scheduleSweep(sinceMs))
  }

  get current(): Epoch | undefined {
    return this.#current
  }

  /** When `sweep` next has something to erase. */
  get sweepAtMs(): number {
    return this.#sweepAtMs
  }

  /**
   * Records that we have entered the room. Only the first time counts, because the edge could
   * otherwise extend a deadline by faking restarts.
   */
  onEntered(nowMs: number): void {
    this.#unseenGraceEndMs = Math.min(this.#unseenGraceEndMs, nowMs + FORMER_HOLDER_MS)
  }

  /** Stores a chain as a candidate for the current epoch. */
  add(chain: KeyChain, nowMs: number): Epoch {
    const outsiders = this.#findOutsiders(chain, nowMs)

    // An epoch may be used for `EPOCH_USE_MS` after its first use, and fetching it again must not
    // extend that. We recognize an earlier copy by its presence key, which never advances.
    const earlierCopies = this.#epochs.filter(
      (stored) => stored.chain.presence.id === chain.presence.id,
    )
    const epoch: Epoch = {
      chain,
      outsiders,
      state: 'candidate',
      sinceMs: nowMs,
      firstUsedAtMs: earliest(earlierCopies.map(({ firstUsedAtMs }) => firstUsedAtMs)),
    }

    this.#epochs.push(epoch)
    this.presenceKeys.add(chain.presence.secret.slice(), nowMs)

    if (this.#epochs.length > KEPT_EPOCHS_MAX) {
      // We evict a candidate if there is one. Other members can make us fetch any number of
      // those, and they must not displace the retired epochs that we need for reading late frames.
      const evictable = this.#epochs.filter((old) => old !== epoch && old.state !== 'current')
      const evicted = evictable.find(({ state }) => state === 'candidate') ?? evictable[0]
      this.#erase(evicted as Epoch)
    }

    return epoch
  }

  /** Returns the chain's outsiders, each with the end of its grace period. */
  #findOutsiders(chain: KeyChain, nowMs: number): Map<MemberHash, number> {
    // If we have not entered the room yet, the grace period of unseen holders counts from now.
    const unseenGraceEndMs = Math.min(this.#unseenGraceEndMs, nowMs + FORMER_HOLDER_MS)
    const outsiders = new Map<string, number>()

    for (const holder of chain.holders()) {
      if (this.#members.findPresent(holder) === undefined) {
        const formerMember = this.#members.find(holder)
        outsiders.set(holder, formerMember?.graceEndMs ?? unseenGraceEndMs)
      }
    }

    return outsiders
  }

  /** Retires the current epoch, and replaces it if another is given. */
  setCurrent(epoch: Epoch | undefined, nowMs: number): void {
    if (this.#current !== undefined) {
      this.#current.state = 'retired'
      this.#current.sinceMs = nowMs
      this.#scheduleSweep(nowMs)
    }

    this.#current = epoch

    if (epoch !== undefined) {
      epoch.state = 'current'
      epoch.sinceMs = nowMs
    }
  }

  /** The epochs that contain a key, beginning with the current one. */
  epochsWith(keyId: string): Epoch[] {
    const found = this.#epochs.filter(({ chain }) => chain.key(keyId) !== undefined)
    const current = found.filter(({ state }) => state === 'current')
    return [...current, ...found.filter(({ state }) => state !== 'current')]
  }

  /** A presence key opens only presence, and the keys of a chain open everything else. */
  keyFor(kind: FrameKind, keyId: string): FrameKey | undefined {
    if (kind === 'presence') {
      return this.presenceKeys.get(keyId)
    }

    const [epoch] = this.epochsWith(keyId)
    return epoch?.chain.key(keyId)
  }

  /**
   * Advances the key of every epoch for a member that has joined. Epochs that are not current are
   * included, because other members may still be sending under any of them.
   */
  admit(member: MemberHash): void {
    // The member has a grace period only if it has already left again.
    const graceEndMs = this.#members.find(member)?.graceEndMs

    for (const epoch of this.#epochs) {
      epoch.chain.admit(member)

      if (graceEndMs === undefined) {
        epoch.outsiders.delete(member)
      } else {
        limitGrace(epoch, member, graceEndMs)
      }
    }
  }

  /** Makes the member an outsider of every epoch whose keys it holds. */
  onLeft(member: MemberHash, graceEndMs: number, nowMs: number): void {
    for (const epoch of this.#epochs) {
      if (epoch.chain.isHeldBy(member)) {
        limitGrace(epoch, member, graceEndMs)
      }
    }

    // The member's presence key may no longer be needed.
    this.#scheduleSweep(nowMs)
  }

  /**
   * Stops us from sending under any key with a holder outside the room. This follows a ban, and
   * covers all such holders because we may never have seen the banned one.
   */
  banOutsiders(nowMs: number): void {
    this.#unseenGraceEndMs = Math.min(this.#unseenGraceEndMs, nowMs)
    this.#members.endGracePeriods(nowMs)

    for (const epoch of this.#epochs) {
      for (const member of epoch.outsiders.keys()) {
        limitGrace(epoch, member, nowMs)
      }
    }
  }

  /** Returns the current epoch if we may send under it. */
  usable(nowMs: number): Epoch | undefined {
    const current = this.#current
    return current !== undefined && nowMs < sendDeadlineMs(current) ? current : undefined
  }

  /** Erases the epochs and presence keys that are no longer needed. */
  sweep(nowMs: number): void {
    this.#sweepAtMs = NEVER

    for (const epoch of this.#epochs) {
      if (epoch.state === 'current') {
        continue
      }

      if (epoch.sinceMs + RETIRED_KEY_MS <= nowMs) {
        this.#erase(epoch)
      } else {
        this.#scheduleSweep(epoch.sinceMs)
      }
    }

    const presenceKeyIds = this.#epochs.map(({ chain }) => chain.presence.id)
    this.presenceKeys.sweep(presenceKeyIds, nowMs)
  }

  eraseAll(): void {
    for (const epoch of this.#epochs) {
      this.#erase(epoch)
    }

    this.presenceKeys.eraseAll()
    this.#current = undefined
    this.#sweepAtMs = NEVER
  }

  /** Schedules the sweep that erases a key which has been unused since the given time. */
  #scheduleSweep(unusedSinceMs: number): void {
    this.#sweepAtMs = Math.min(this.#sweepAtMs, unusedSinceMs + RETIRED_KEY_MS)
  }

  #erase(epoch: Epoch): void {
    // Whoever still has a reference to the epoch must not make it current.
    epoch.state = 'retired'
    epoch.chain.erase()
    this.#epochs = this.#epochs.filter((other) => other !== epoch)
  }
}
