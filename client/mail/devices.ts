// Looks up a peer's devices at the edge. The list does not need a signature: a forged device could
// not read anything, because all prekeys are signed by the peer.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_DEVICE_CACHE_MS, MAIL_PEERS_MAX } from '../../protocol/mail/limits.ts'
import type { DeviceList } from '../../protocol/mail/mailbox/devices.ts'
import { wallClockMs } from '../core/index.ts'
import type { MailServers } from './mailboxes.ts'

interface Lookup {
  readonly requestedAtMs: number
  /** Resolves to undefined if the edge did not answer. */
  readonly list: Promise<DeviceList | undefined>
  /**
   * Whether the peer has several devices, counting one that has just been removed. Falls back to
   * the last known answer if this lookup fails.
   */
  readonly hasSeveral: Promise<boolean>
  /** The latest answer received so far, from this lookup or an earlier one. */
  knownAnswer: boolean | undefined
  /** Whether the latest answer listed no devices. */
  isEmpty: boolean
}

export class DeviceDirectory {
  readonly #servers: () => MailServers
  readonly #lookups = new BoundedMap<PeerId, Lookup>(MAIL_PEERS_MAX)

  constructor(servers: () => MailServers) {
    this.#servers = servers
  }

  /**
   * Returns the peer's devices, from a list that was requested after `sentAtMs`. Messages that are
   * queued together share one request.
   */
  async listOf(peer: PeerId, sentAtMs: number): Promise<DeviceList | undefined> {
    return (await this.#since(peer, sentAtMs)?.list) ?? this.#lookUp(peer).list
  }

  hasSeveral(peer: PeerId): Promise<boolean> {
    return (this.#since(peer, 0) ?? this.#lookUp(peer)).hasSeveral
  }

  /**
   * Returns the latest answer of `hasSeveral` without waiting, and refreshes it if it is stale.
   * Undefined until the first answer arrives.
   */
  isKnownToHaveSeveral(peer: PeerId): boolean | undefined {
    return (this.#since(peer, 0) ?? this.#lookUp(peer)).knownAnswer
  }

  lacksMailbox(peer: PeerId): boolean {
    return this.#lookups.get(peer)?.isEmpty === true
  }

  #since(peer: PeerId, sinceMs: number): Lookup | undefined {
    const known = this.#lookups.get(peer)
    // A request time in the future means that the clock has been set back.
    if (known === undefined || known.requestedAtMs > wallClockMs()) return undefined
    return known.requestedAtMs > Math.max(sinceMs, wallClockMs() - MAIL_DEVICE_CACHE_MS)
      ? known
      : undefined
  }

  #lookUp(peer: PeerId): Lookup {
    const {
      hasSeveral: before = false,
      knownAnswer,
      isEmpty = false,
    } = this.#lookups.get(peer) ?? {}
    const list = this.#fetch(peer)
    const hasSeveral = list.then(async (got) => {
      lookup.knownAnswer = got ? got.devices.length > 1 || got.isMailOnly === true : await before
      lookup.isEmpty = got?.devices.length === 0 && !got.removal
      return lookup.knownAnswer
    })
    const lookup: Lookup = { requestedAtMs: wallClockMs(), list, hasSeveral, knownAnswer, isEmpty }

    this.#lookups.set(peer, lookup)
    return lookup
  }

  async #fetch(peer: PeerId): Promise<DeviceList | undefined> {
    const { apis, areAll } = this.#servers()
    let empty: DeviceList = { devices: [] }
    for (const api of apis) {
      const list = await api.getDevices(peer)
      if (list?.devices.length !== 0) return list
      if (list.removal) empty = list
    }
    return areAll ? empty : undefined
  }
}
