// Enforces the blacklist in every object that peers connect to, and reports their offences.
//
// A join must not wait for a second object, so peers are checked against the isolate's copy of the
// list, and the copy is refreshed in the background. Whenever the copy changes, the object closes
// the sockets of all banned peers. There is no timer, which would keep the object awake: a refresh
// happens only during a join or a message. docs/decisions/0003-abuse.md lists the resulting
// delays.

import {
  BlacklistCache,
  type BlacklistCopy,
  banRetryAfterMs,
  blacklistClient,
} from '../../../protocol/admin/blacklist/blacklist-cache.ts'
import {
  COPY_AGE_MS_MAX,
  COPY_FRESH_MS,
  FETCH_PAUSE_MS,
  MESSAGES_PER_CHECK,
} from '../../../protocol/admin/blacklist/limits.ts'
import {
  OffenceCounter,
  type OffenceReport,
  toOffence,
} from '../../../protocol/admin/blacklist/offences.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import type { ObjectFeature, PeerGuard, Refusal, SocketHost } from '../../core/feature.ts'
import { logFailure } from '../../core/log-failure.ts'
import { Blacklist } from './blacklist.ts'

/** Shared by all objects of the isolate, so it usually outlasts an object's hibernation. */
const copies = new BlacklistCache()

class BlacklistAdmission implements PeerGuard {
  readonly #object: SocketHost
  readonly #copy: BlacklistCopy
  readonly #offences = new OffenceCounter()
  /** The version of the list whose bans this object has applied to its sockets. */
  #enforcedVersion: string | undefined
  /** Number of messages since this object last fetched the list. */
  #messagesSinceFetch = 0
  /** True if a peer has joined since the last fetch. It may have been banned in the meantime. */
  #hasUncheckedPeer = false
  /**
   * No fetch starts before this time. The pause is set while a fetch is in progress, and stays set
   * if the fetch fails.
   */
  #pausedUntilMs = 0

  constructor(object: SocketHost) {
    this.#object = object
    this.#copy = copies.getOrCreate(object.network)
  }

  /**
   * Returns a refusal if the peer is banned. The result is a promise only if we must wait for a new
   * list.
   */
  checkPeer(peer: Uint8Array): Refusal | undefined | Promise<Refusal | undefined> {
    const refusal = this.#findRefusal(peer)
    if (!this.#needsFetch(COPY_FRESH_MS)) {
      this.#hasUncheckedPeer = true
      return refusal
    }

    const refreshed = this.refresh()

    // A peer waits for the refresh only if it is banned in the cached list, because that ban may
    // have been lifted.
    if (refusal === undefined) {
      return undefined
    }

    return refreshed.then(() => this.#findRefusal(peer))
  }

  /** Called for each message. An object that is busy, or has a new peer, keeps its copy fresher. */
  onPeerActive(): void {
    this.#messagesSinceFetch++

    const isBusy = this.#messagesSinceFetch >= MESSAGES_PER_CHECK
    const maxAgeMs = isBusy || this.#hasUncheckedPeer ? COPY_FRESH_MS : COPY_AGE_MS_MAX
    if (this.#needsFetch(maxAgeMs)) {
      void this.refresh()
    } else if (this.#enforcedVersion !== this.#copy.version) {
      // Another object in this isolate has fetched a new list. We apply that list in a microtask,
      // so that the current message is handled before any socket closes.
      queueMicrotask(() => this.#enforce())
    }
  }

  /** Counts a dropped frame against its sender, and reports the peer once its offences add up. */
  onDropped(peer: Uint8Array, reason: string): void {
    const offence = toOffence(reason)
    const report = offence && this.#offences.count(peer, offence)
    if (report !== undefined) {
      void this.refresh(report)
    }
  }

  /**
   * Fetches the list and applies it. If that fails, the old copy stays in force, and the offence
   * report is lost.
   */
  async refresh(report?: OffenceReport): Promise<void> {
    const copy = this.#copy
    const blacklist = blacklistClient(this.#object.env as ServiceEnv, this.#object.network)
    this.#pausedUntilMs = Date.now() + FETCH_PAUSE_MS

    try {
      const request = report
        ? blacklist.reportOffences(report, copy.version)
        : blacklist.getListIfChanged(copy.version)
      const list = await request

      copy.update(list, Date.now())
      this.#messagesSinceFetch = 0
      this.#hasUncheckedPeer = false
      this.#pausedUntilMs = 0
    } catch (error) {
      logFailure('the blacklist could not be read', error)
    }

    this.#enforce()
  }

  #needsFetch(maxAgeMs: number): boolean {
    return Date.now() >= this.#pausedUntilMs && this.#copy.needsFetch(maxAgeMs, Date.now())
  }

  /** Closes the sockets of all banned peers, once for each version of the list. */
  #enforce(): void {
    if (this.#enforcedVersion === this.#copy.version) {
      return
    }

    this.#enforcedVersion = this.#copy.version

    for (const id of this.#copy.ids()) {
      const peer = parsePeerId(id)
      const refusal = this.#findRefusal(peer)
      if (refusal !== undefined) {
        this.#object.close(peer, refusal)
      }
    }
  }

  #findRefusal(peer: Uint8Array): Refusal | undefined {
    const ban = this.#copy.findBan(peer, Date.now())
    return ban && { code: 'blacklisted', retryAfterMs: banRetryAfterMs(ban.untilMs, Date.now()) }
  }
}

export const blacklist: ObjectFeature = {
  name: 'blacklist',
  services: { blacklist: Blacklist },
  createPeerGuard: (object) => new BlacklistAdmission(object),
  // When an administrator bans a peer, the Worker calls that peer's rooms so that they fetch the
  // new list.
  observeRoom: (room) => ({
    observe() {},
    onObjectMessage: () => void new BlacklistAdmission(room).refresh(),
  }),
}
