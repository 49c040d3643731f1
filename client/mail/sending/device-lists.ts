// Fetches and caches the list of a peer's devices. The outbox uses it to send to each device, and
// the leader to learn whether one has been removed.
//
// The list needs no signature. Mail is encrypted to a device's prekeys, which the peer signs, so a
// device that the edge has invented could not read anything.

import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { MAIL_PEERS_MAX } from '../../../protocol/mail/limits.ts'
import type { DeviceList } from '../../../protocol/mail/mailbox/devices.ts'
import type { Pins } from '../../features/users/index.ts'
import type { ReachableEdges } from '../mailboxes/mailboxes.ts'
import type { PeerTab } from '../tabs/messages.ts'

/** How long `mayBeRemoved` waits for a new list, before it settles for an earlier one. */
const NEW_LIST_WAIT_MS = 2_000

interface AwaitedList extends DeviceList {
  /** True if an edge was unreachable. That edge may know of devices and of removals. */
  readonly isPartial?: boolean
}

export class DeviceLists {
  readonly #edges: () => ReachableEdges
  /** The latest list that we have received for each peer. */
  readonly #lists = new BoundedMap<PeerId, DeviceList>(MAIL_PEERS_MAX)
  /** The latest list without devices that we got while one of the edges was unreachable. */
  readonly #partialLists = new BoundedMap<PeerId, AwaitedList>(MAIL_PEERS_MAX)
  readonly #awaitedLists = new BoundedMap<PeerId, PromiseWithResolvers<AwaitedList>>(MAIL_PEERS_MAX)

  constructor(edges: () => ReachableEdges) {
    this.#edges = edges
  }

  /** Resolves to undefined if the edge does not answer. */
  async fetch(peer: PeerId): Promise<DeviceList | undefined> {
    const list = await this.#request(peer)
    if (list !== undefined) {
      this.#lists.set(peer, list)
      this.#endWait(peer, list)
    }

    return list
  }

  /**
   * Resolves to true if the tab could be on a device that its user has removed. Only an edge knows
   * that, so this waits for as long as none answers.
   */
  async mayBeRemoved({ peer, userId }: PeerTab, pins: Pins['table']): Promise<boolean> {
    const { hasRemovals = false, isPartial = false } = await this.#waitForList(peer)

    // A partial list can miss a removal, so we also check the login, which a removed device has
    // lost. If we do not know whose key it is, we cannot tell such a device from a guest.
    const keyOwner = pins.findByKey(peer)?.userId ?? pins.findOwnerOfReplacedKey(peer)
    const hasOtherUsersKey = keyOwner !== undefined && keyOwner !== userId

    return hasRemovals || (isPartial && hasOtherUsersKey)
  }

  /**
   * Resolves to a new list, or else to the last known one, or else to the first that arrives. It
   * asks only once, because the outbox keeps asking for as long as it has mail for the peer. A
   * partial list counts too, or one edge's outage would keep us from reaching peers without mail.
   */
  async #waitForList(peer: PeerId): Promise<AwaitedList> {
    await withDeadline(this.fetch(peer), NEW_LIST_WAIT_MS, () => {})

    const known = this.#lists.get(peer) ?? this.#partialLists.get(peer)
    if (known !== undefined) {
      return known
    }

    const awaited = this.#awaitedLists.get(peer) ?? Promise.withResolvers<AwaitedList>()
    this.#awaitedLists.set(peer, awaited)

    return awaited.promise
  }

  #endWait(peer: PeerId, list: AwaitedList): void {
    this.#awaitedLists.get(peer)?.resolve(list)
    this.#awaitedLists.delete(peer)
  }

  /** Returns true if the last list showed that the peer has never had a device with mail. */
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

      // Callers need to know why the list is empty, and above all of a removal at any edge.
      if (list.hasRemovals || (list.lacksMail && !emptyList.hasRemovals)) {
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
