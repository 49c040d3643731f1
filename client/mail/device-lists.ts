// Fetches and caches the list of a peer's devices. The outbox uses it to send to each device, and
// device-links.ts to recognise removed ones.
//
// The list needs no signature. Mail is encrypted to a device's *prekeys* (its published public
// keys), which the peer signs, so a device that the edge has invented could not read anything.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  MAIL_DEVICE_CACHE_MS,
  MAIL_DEVICES_WAIT_MS,
  MAIL_PEERS_MAX,
} from '../../protocol/mail/limits.ts'
import type { DeviceList } from '../../protocol/mail/mailbox/devices.ts'
import { leaseClockMs } from '../core/internals.ts'
import type { ReachableEdges } from './mailboxes.ts'

interface ListOptions {
  /** True if the list must show even a removal that has only just happened. */
  readonly needsFreshList: boolean
}

interface AwaitedList extends DeviceList {
  /** True if an edge was unreachable. That edge may know of devices and of removals. */
  readonly isPartial?: boolean
}

interface Lookup {
  /** By the lease clock, which also counts the time that the device sleeps. */
  readonly beganAtMs: number
  /** Resolves when the edge has answered, or has had enough time to. */
  readonly answerOrTimeout: Promise<unknown>
  state: 'pending' | 'answered' | 'failed'
}

export class DeviceLists {
  readonly #edges: () => ReachableEdges
  /** Each peer's latest request, and the latest list that we have received. */
  readonly #lookups = new BoundedMap<PeerId, Lookup>(MAIL_PEERS_MAX)
  readonly #lists = new BoundedMap<PeerId, DeviceList>(MAIL_PEERS_MAX)
  /** The latest list without devices that we got while one of the edges was unreachable. */
  readonly #partialLists = new BoundedMap<PeerId, AwaitedList>(MAIL_PEERS_MAX)
  readonly #awaitedLists = new BoundedMap<PeerId, PromiseWithResolvers<AwaitedList>>(MAIL_PEERS_MAX)

  constructor(edges: () => ReachableEdges) {
    this.#edges = edges
  }

  /** Resolves to undefined if the edge does not answer. */
  fetch(peer: PeerId): Promise<DeviceList | undefined> {
    const answer = this.#request(peer)
    this.#recordLookup(peer, answer)

    return answer
  }

  /**
   * Resolves to a list that is at most a minute old. If the edge does not answer in time, it
   * resolves to the last known list, or to undefined if there is none.
   */
  async getRecent(peer: PeerId, options: ListOptions): Promise<DeviceList | undefined> {
    const lookup =
      this.#findReusableLookup(peer, options) ?? this.#recordLookup(peer, this.#request(peer))

    await lookup.answerOrTimeout
    return this.#lists.get(peer)
  }

  /**
   * Resolves to the last known list, or else to the first one that arrives. It makes no request,
   * because the outbox keeps asking for as long as it has mail for the peer. A partial list counts
   * too. Otherwise one edge's outage would keep us from reaching peers that have no mailbox.
   */
  async waitForList(peer: PeerId): Promise<AwaitedList> {
    const known = this.#lists.get(peer) ?? this.#partialLists.get(peer)
    if (known !== undefined) {
      return known
    }

    const awaited = this.#awaitedLists.get(peer) ?? Promise.withResolvers<AwaitedList>()
    this.#awaitedLists.set(peer, awaited)

    return awaited.promise
  }

  #findReusableLookup(peer: PeerId, { needsFreshList }: ListOptions): Lookup | undefined {
    const lookup = this.#lookups.get(peer)
    if (lookup === undefined || leaseClockMs() > lookup.beganAtMs + MAIL_DEVICE_CACHE_MS) {
      return undefined
    }

    // Any of several devices may just have removed another. We ask again only if the edge has
    // answered the last request, so that an outage does not delay every message.
    const hasSeveralDevices = (this.#lists.get(peer)?.devices.length ?? 0) > 1
    const isEdgeResponsive = lookup.state === 'answered'
    return needsFreshList && hasSeveralDevices && isEdgeResponsive ? undefined : lookup
  }

  #recordLookup(peer: PeerId, answer: Promise<DeviceList | undefined>): Lookup {
    const answerOrTimeout = withDeadline(answer, MAIL_DEVICES_WAIT_MS, () => {})
    const lookup: Lookup = { beganAtMs: leaseClockMs(), answerOrTimeout, state: 'pending' }
    this.#lookups.set(peer, lookup)

    void answer.then((list) => {
      lookup.state = list === undefined ? 'failed' : 'answered'
      if (list !== undefined) {
        this.#lists.set(peer, list)
        this.#endWait(peer, list)
      }
    })

    return lookup
  }

  #endWait(peer: PeerId, list: AwaitedList): void {
    this.#awaitedLists.get(peer)?.resolve(list)
    this.#awaitedLists.delete(peer)
  }

  /** Returns true if the last list showed that the peer has never had a device. */
  lacksMailbox(peer: PeerId): boolean {
    const list = this.#lists.get(peer)
    return list?.devices.length === 0 && !list.hasRemovals
  }

  /** Asks each edge in turn, until one fails or knows a device of the peer. */
  async #request(peer: PeerId): Promise<DeviceList | undefined> {
    const { apis, areAllReachable } = this.#edges()
    let emptyList: DeviceList = { devices: [] }

    for (const api of apis) {
      const list = await api.getDevices(peer)

      // An edge that has failed may know the peer, and we would prefer its list to a later one.
      if (list === undefined || list.devices.length > 0) {
        return list
      }

      // Callers need to know if the list is empty because all devices have been removed.
      if (list.hasRemovals) {
        emptyList = list
      }
    }

    if (areAllReachable) {
      return emptyList
    }

    if (apis.length > 0) {
      const partialList = { ...emptyList, isPartial: true }
      this.#partialLists.set(peer, partialList)
      this.#endWait(peer, partialList)
    }

    // An edge that we cannot reach may know the peer, so we cannot say that it has no device.
    return undefined
  }
}
