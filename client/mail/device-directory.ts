// Asks the edge which devices a peer has. The list is not signed: a false entry gets nothing readable, because the peer signs all prekeys.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_DEVICE_CACHE_MS, MAIL_PEERS_MAX } from '../../protocol/mail/device-limits.ts'
import { wallClockMs } from '../core/index.ts'
import { type DeviceAddress, deviceAddress } from './address.ts'
import type { MailServers } from './mailboxes.ts'

/** Undefined if the edge did not answer. */
type Addresses = readonly DeviceAddress[] | undefined

interface Lookup {
  readonly askedAtMs: number
  readonly addresses: Promise<Addresses>
  /** The last known answer, if the edge gave none this time. */
  readonly hasSeveral: Promise<boolean>
  /** The newest answer that has arrived, to this lookup or an earlier one. */
  knownAnswer: boolean | undefined
}

export class DeviceDirectory {
  readonly #servers: () => MailServers
  readonly #lookups = new Map<PeerId, Lookup>()

  constructor(servers: () => MailServers) {
    this.#servers = servers
  }

  /** Returns a list that is newer than the message. Messages that wait together share one request. */
  async addressesOf(peer: PeerId, sentAtMs: number): Promise<Addresses> {
    return (await this.#since(peer, sentAtMs)?.addresses) ?? this.#lookUp(peer).addresses
  }

  hasSeveral(peer: PeerId): Promise<boolean> {
    return (this.#since(peer, 0) ?? this.#lookUp(peer)).hasSeveral
  }

  /** Returns the newest answer of `hasSeveral` without waiting, and refreshes it if it is old. Undefined until the first answer. */
  isKnownToHaveSeveral(peer: PeerId): boolean | undefined {
    return (this.#since(peer, 0) ?? this.#lookUp(peer)).knownAnswer
  }

  #since(peer: PeerId, sinceMs: number): Lookup | undefined {
    const known = this.#lookups.get(peer)
    if (known === undefined || known.askedAtMs > wallClockMs()) return undefined // The clock may be set back.
    return known.askedAtMs > Math.max(sinceMs, wallClockMs() - MAIL_DEVICE_CACHE_MS) ? known : undefined
  }

  #lookUp(peer: PeerId): Lookup {
    const { hasSeveral: before = false, knownAnswer } = this.#lookups.get(peer) ?? {}
    const addresses = this.#fetch(peer)
    const hasSeveral = addresses.then(async (all) => {
      lookup.knownAnswer = all === undefined ? await before : all.length > 1
      return lookup.knownAnswer
    })
    const lookup: Lookup = { askedAtMs: wallClockMs(), addresses, hasSeveral, knownAnswer }
    if (this.#lookups.size >= MAIL_PEERS_MAX) this.#lookups.clear()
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
