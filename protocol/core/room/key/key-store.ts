// The keys that a member has, and the rule that decides whether it may send under them.
//
// The rule uses only our own clock and our own view of the room. We never send under a key with a
// holder that was revoked, or that left more than 30 seconds ago.
//
// A key may also name a holder that we never saw in the room. We treat that holder as having left
// when we first entered. Otherwise a malicious edge could show a peer of its own to just one
// member, obtain the key from that member, and read everybody else's messages without their
// noticing.
//
// An *epoch* is one chain of keys (chain.ts), and its *holders* are the members that may have them.
// An *outsider* is a holder that is not in the room. Presence is encrypted under separate *presence
// keys*, which we keep for as long as an entry of the roster uses them.

import { NEVER } from '../../base/units.ts'
import type { KeyChain } from './chain.ts'
import { type FrameKey, presenceKey } from './crypto/schedule.ts'
import {
  CHAINS_MAX,
  EPOCH_USE_MS,
  FORMER_HOLDER_MS,
  PRESENCE_KEYS_PER_GRANT,
  RETIRED_KEY_MS,
} from './limits.ts'
import type { MemberTable } from './members.ts'
import type { FrameKind } from './types.ts'

export interface Epoch {
  readonly chain: KeyChain
  /** The holders that are not in the room, each with the time at which we must stop sending. */
  readonly outsiders: Map<string, number>
  /** The earliest of those times, or `NEVER` if there are no outsiders. */
  excludedAtMs: number
  /**
   * A `candidate` has been obtained or created, and can still become current. A `retired` epoch has
   * been replaced, and is kept only to read late frames.
   */
  state: 'candidate' | 'current' | 'retired'
  /** When it entered its state. */
  sinceMs: number
  /** When we first saw a frame under one of its keys, or `NEVER`. */
  firstUsedAtMs: number
}

interface StoredPresenceKey {
  readonly key: FrameKey
  lastNeededAtMs: number
}

function earliest(times: Iterable<number>): number {
  return [...times].reduce((a, b) => Math.min(a, b), NEVER)
}

function addOutsider(epoch: Epoch, member: string, excludedAtMs: number): void {
  epoch.outsiders.set(member, excludedAtMs)
  epoch.excludedAtMs = Math.min(epoch.excludedAtMs, excludedAtMs)
}

/** The time from which we may no longer send under an epoch's keys. */
export function sendDeadlineMs({ chain, excludedAtMs, firstUsedAtMs }: Epoch): number {
  // A full chain cannot advance for further joins, so its deadline has always passed.
  return chain.isFull
    ? Number.NEGATIVE_INFINITY
    : Math.min(excludedAtMs, firstUsedAtMs + EPOCH_USE_MS)
}

export class KeyStore {
  readonly #members: MemberTable
  /** The oldest comes first. */
  #epochs: Epoch[] = []
  #current: Epoch | undefined
  readonly #presenceKeys = new Map<string, StoredPresenceKey>()
  /** When we must stop sending under a key that has a holder whom we never saw. */
  #unseenExcludedAtMs = NEVER
  #sweepAtMs = NEVER

  constructor(members: MemberTable) {
    this.#members = members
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
    this.#unseenExcludedAtMs = Math.min(this.#unseenExcludedAtMs, nowMs + FORMER_HOLDER_MS)
  }

  /** Stores a chain as a candidate for the current epoch. */
  add(chain: KeyChain, nowMs: number): Epoch {
    const outsiders = this.#findOutsiders(chain, nowMs)

    // An epoch may be used for `EPOCH_USE_MS` after its first use. If we have fetched this one
    // before, it inherits that time, so that fetching it again does not extend the limit.
    // All copies of an epoch have the same presence key.
    const copies = this.#epochs.filter((other) => other.chain.presence.id === chain.presence.id)
    const epoch: Epoch = {
      chain,
      outsiders,
      excludedAtMs: earliest(outsiders.values()),
      state: 'candidate',
      sinceMs: nowMs,
      firstUsedAtMs: earliest(copies.map(({ firstUsedAtMs }) => firstUsedAtMs)),
    }

    this.#epochs.push(epoch)
    this.addPresenceKey(chain.presence.secret.slice(), nowMs)

    if (this.#epochs.length > CHAINS_MAX) {
      // We evict a candidate if there is one. Other members can make us fetch any number of
      // those, and they must not displace the retired epochs that we need for reading late frames.
      const others = this.#epochs.filter((other) => other !== epoch && other.state !== 'current')
      const evicted = others.find(({ state }) => state === 'candidate') ?? others[0]
      this.#erase(evicted as Epoch)
    }

    return epoch
  }

  /** Returns the chain's holders that are not in the room, each with its deadline. */
  #findOutsiders(chain: KeyChain, nowMs: number): Epoch['outsiders'] {
    const unseenExcludedAtMs = Math.min(this.#unseenExcludedAtMs, nowMs + FORMER_HOLDER_MS)
    const outsiders = new Map<string, number>()

    for (const holder of chain.holders()) {
      if (this.#members.present(holder) === undefined) {
        outsiders.set(holder, this.#members.known(holder)?.excludedAtMs ?? unseenExcludedAtMs)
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
  withKey(keyId: string): Epoch[] {
    const found = this.#epochs.filter(({ chain }) => chain.key(keyId) !== undefined)
    const current = found.filter(({ state }) => state === 'current')
    return [...current, ...found.filter(({ state }) => state !== 'current')]
  }

  /** A presence key opens only presence, and the keys of a chain open everything else. */
  keyFor(kind: FrameKind, keyId: string): FrameKey | undefined {
    if (kind === 'presence') {
      return this.presenceKey(keyId)
    }

    const [epoch] = this.withKey(keyId)
    return epoch?.chain.key(keyId)
  }

  /**
   * Advances the key of every epoch for a member that has joined. Epochs that are not current are
   * included, because other members may still be sending under any of them.
   */
  admit(member: string): void {
    const excludedAtMs = this.#members.known(member)?.excludedAtMs

    for (const epoch of this.#epochs) {
      epoch.chain.admit(member)

      // The member may have left again already. If it is here, it is no longer an outsider.
      if (excludedAtMs !== undefined) {
        addOutsider(epoch, member, excludedAtMs)
      } else if (epoch.outsiders.delete(member)) {
        epoch.excludedAtMs = earliest(epoch.outsiders.values())
      }
    }
  }

  /** Makes the member an outsider of every epoch whose keys it holds. */
  onLeft(member: string, excludedAtMs: number, nowMs: number): void {
    for (const epoch of this.#epochs) {
      if (epoch.chain.isHeldBy(member)) {
        addOutsider(epoch, member, excludedAtMs)
      }
    }

    this.#scheduleSweep(nowMs)
  }

  /**
   * Stops us from sending under any key with a holder outside the room. This follows a ban, and
   * covers all such holders because we may never have seen the banned one.
   */
  banOutsiders(nowMs: number): void {
    this.#unseenExcludedAtMs = Math.min(this.#unseenExcludedAtMs, nowMs)
    this.#members.excludeFormer(nowMs)

    for (const epoch of this.#epochs) {
      for (const [member, excludedAtMs] of epoch.outsiders) {
        addOutsider(epoch, member, Math.min(excludedAtMs, nowMs))
      }
    }
  }

  /** Returns the current epoch if we may send under it. */
  usable(nowMs: number): Epoch | undefined {
    const current = this.#current
    return current !== undefined && nowMs < sendDeadlineMs(current) ? current : undefined
  }

  presenceKey(id: string): FrameKey | undefined {
    return this.#presenceKeys.get(id)?.key
  }

  addPresenceKey(secret: Uint8Array, nowMs: number): void {
    const key = presenceKey(secret)
    const stored = this.#presenceKeys.get(key.id)
    this.#presenceKeys.set(key.id, { key: stored?.key ?? key, lastNeededAtMs: nowMs })
    this.#scheduleSweep(nowMs)
  }

  /**
   * Returns copies of the presence keys that a newcomer needs to read the roster. `exceptId` names
   * the key that the caller sends anyway.
   */
  rosterSecrets(exceptId: string): Uint8Array[] {
    return [...this.#rosterKeyIds()]
      .filter((id) => id !== exceptId)
      .flatMap((id) => this.presenceKey(id) ?? [])
      .slice(0, PRESENCE_KEYS_PER_GRANT)
      .map(({ secret }) => secret.slice())
  }

  /** Erases the epochs and presence keys that are no longer needed. */
  sweep(nowMs: number): void {
    this.#sweepAtMs = NEVER
    this.#sweepEpochs(nowMs)
    this.#sweepPresenceKeys(nowMs)
  }

  #sweepEpochs(nowMs: number): void {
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
  }

  /** A presence key is needed while the roster uses it, or while we have its epoch. */
  #sweepPresenceKeys(nowMs: number): void {
    const needed = this.#rosterKeyIds()
    for (const { chain } of this.#epochs) {
      needed.add(chain.presence.id)
    }

    for (const [id, { key, lastNeededAtMs }] of this.#presenceKeys) {
      if (needed.has(id)) {
        continue
      }

      if (lastNeededAtMs + RETIRED_KEY_MS <= nowMs) {
        key.secret.fill(0)
        this.#presenceKeys.delete(id)
      } else {
        this.#scheduleSweep(lastNeededAtMs)
      }
    }
  }

  /** Records which key a member's entry in the roster uses. */
  notePresence(hash: string, presenceId: string, nowMs: number): void {
    const member = this.#members.present(hash)
    if (member !== undefined && member.presenceId !== presenceId) {
      member.presenceId = presenceId
      this.#scheduleSweep(nowMs)
    }
  }

  eraseAll(): void {
    for (const epoch of this.#epochs) {
      this.#erase(epoch)
    }

    for (const { key } of this.#presenceKeys.values()) {
      key.secret.fill(0)
    }

    this.#presenceKeys.clear()
    this.#current = undefined
    this.#sweepAtMs = NEVER
  }

  #rosterKeyIds(): Set<string> {
    return new Set(this.#members.all().flatMap(({ presenceId }) => presenceId ?? []))
  }

  /** Schedules the sweep that erases a key which has been unused since the given time. */
  #scheduleSweep(unusedSinceMs: number): void {
    this.#sweepAtMs = Math.min(this.#sweepAtMs, unusedSinceMs + RETIRED_KEY_MS)
  }

  #erase(epoch: Epoch): void {
    epoch.chain.erase()
    epoch.state = 'retired'
    this.#epochs = this.#epochs.filter((other) => other !== epoch)
  }
}
