// Looks up a peer's devices at the edge. The list does not need a signature: a forged device could not read
// anything, because all prekeys are signed by the peer.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_PEERS_MAX } from '../../protocol/mail/limits.ts'
import { type DeviceAddress, deviceAddress } from '../../protocol/mail/mailbox/devices.ts'
import { wallClockMs } from '../core/index.ts'
import type { MailServers } from './mailboxes.ts'

/**
 * How long a peer's device list is cached for messages sent over a link. Fetching the list for every message would cost more than
 * sending the message.
 */
const MAIL_DEVICE_CACHE_MS = 60_000

/** A peer's device addresses, or undefined if the edge did not answer. */
type Addresses = readonly DeviceAddress[] | undefined

interface Lookup {
  readonly requestedAtMs: number
  readonly addresses: Promise<Addresses>
  /** Whether the peer has several devices, counting one that has just been removed. Falls back to the last known answer if this lookup fails. */
  readonly hasSeveral: Promise<boolean>
  /** The latest answer received so far, from this lookup or an earlier one. */
  knownAnswer: boolean | undefined
}

export class DeviceDirectory {
  readonly #servers: () => MailServers
  readonly #lookups = new BoundedMap<PeerId, Lookup>(MAIL_PEERS_MAX)

  constructor(servers: () => MailServers) {
    this.#servers = servers
  }

  /**
   * Returns the peer's devices, from a list that was requested after `sentAtMs`. Messages that are queued together share one
   * request.
   */
  async addressesOf(peer: PeerId, sentAtMs: number): Promise<Addresses> {
    return (await this.#since(peer, sentAtMs)?.addresses) ?? this.#lookUp(peer).addresses
  }

  hasSeveral(peer: PeerId): Promise<boolean> {
    return (this.#since(peer, 0) ?? this.#lookUp(peer)).hasSeveral
  }

  /**
   * Returns the latest answer of `hasSeveral` without waiting, and refreshes it if it is stale. Undefined
   * until the first answer arrives.
   */
  isKnownToHaveSeveral(peer: PeerId): boolean | undefined {
    return (this.#since(peer, 0) ?? this.#lookUp(peer)).knownAnswer
  }

  #since(peer: PeerId, sinceMs: number): Lookup | undefined {
    const known = this.#lookups.get(peer)
    if (known === undefined || known.requestedAtMs > wallClockMs()) return undefined // The clock may have been set back.
    return known.requestedAtMs > Math.max(sinceMs, wallClockMs() - MAIL_DEVICE_CACHE_MS) ? known : undefined
  }

  #lookUp(peer: PeerId): Lookup {
    const { hasSeveral: before = false, knownAnswer } = this.#lookups.get(peer) ?? {}
    const addresses = this.#fetch(peer)
    const hasSeveral = addresses.then(async (all) => {
      const isMailOnly = this.#servers().apis.some((api) => api.isMailOnly.get(peer))
      lookup.knownAnswer = all === undefined ? await before : all.length > 1 || isMailOnly
      return lookup.knownAnswer
    })
    const lookup: Lookup = { requestedAtMs: wallClockMs(), addresses, hasSeveral, knownAnswer }

    this.#lookups.set(peer, lookup)
    return lookup
  }

  async #fetch(peer: PeerId): Promise<Addresses> {
    const { apis, areAll } = this.#servers()
    for (const api of apis) {
      const devices = await api.getDevices(peer)
      if (devices?.length !== 0) return devices?.map((device) => deviceAddress(peer, device))
    }
    return areAll ? [peer] : undefined
  }
}
