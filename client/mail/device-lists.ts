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

interface Lookup {
  readonly beganAtMs: number
  /** Resolves when the edge has answered, or has had enough time to. */
  readonly answerOrTimeout: Promise<unknown>
  isAnswered: boolean
}

export class DeviceLists {
  readonly #edges: () => ReachableEdges
  readonly #lookups = new BoundedMap<PeerId, Lookup>(MAIL_PEERS_MAX)
  readonly #lists = new BoundedMap<PeerId, DeviceList>(MAIL_PEERS_MAX)

  constructor(edges: () => ReachableEdges) {
    this.#edges = edges
  }

  /** Resolves to undefined if the edge does not answer. */
  fetch(peer: PeerId): Promise<DeviceList | undefined> {
    const answer = this.#request(peer).then((list) => {
      if (list !== undefined) {
        lookup.isAnswered = true
        this.#lists.set(peer, list)
      }

      return list
    })

    const answerOrTimeout = withDeadline(answer, MAIL_DEVICES_WAIT_MS, () => {})
    const lookup: Lookup = { beganAtMs: leaseClockMs(), answerOrTimeout, isAnswered: false }
    this.#lookups.set(peer, lookup)

    return answer
  }

  /**
   * Resolves to a list that is at most a minute old, or to the last known one if the edge does not
   * answer in time.
   *
   * With `mustSeeRemovals`, a cached list of several devices is fetched again, because any of them
   * may just have removed another. That is skipped while the last request is unanswered, so that an
   * outage does not delay every message.
   */
  async getRecent(peer: PeerId, { mustSeeRemovals = false } = {}): Promise<DeviceList | undefined> {
    const lastLookup = this.#lookups.get(peer)
    const hasSeveralDevices = (this.#lists.get(peer)?.devices.length ?? 0) > 1
    const isOld =
      lastLookup === undefined || leaseClockMs() > lastLookup.beganAtMs + MAIL_DEVICE_CACHE_MS
    const mayMissRemoval = mustSeeRemovals && hasSeveralDevices && lastLookup?.isAnswered
    if (isOld || mayMissRemoval) {
      void this.fetch(peer)
    }

    await this.#lookups.get(peer)?.answerOrTimeout
    return this.#lists.get(peer)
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
      const hasFailed = list === undefined
      if (hasFailed || list.devices.length > 0) {
        return list
      }

      if (list.hasRemovals) {
        emptyList = list
      }
    }

    // An edge that we cannot reach may know the peer, so we cannot say that it has no device.
    return areAllReachable ? emptyList : undefined
  }
}
