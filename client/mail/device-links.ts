// Sends mail over links instead of through a mailbox. This runs in the *leader*, the one tab of
// this device that runs the outbox and the inbox. It tracks the links of all tabs by the device at
// the far end, and asks the tab that owns a link to do the sending.
//
// A user's devices all share one identity key, and a device that the user has removed still has it.
// A link proves only that key. Where users log in, we therefore get the edge's list of the user's
// devices before we trust a link.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { LinkFrame } from '../../protocol/mail/envelope-content.ts'
import { MAIL_PEERS_MAX } from '../../protocol/mail/limits.ts'
import type { FeatureHost } from '../core/index.ts'
import type { DeviceLists } from './device-lists.ts'
import { OrderedTasks } from './ordered-tasks.ts'
import type { FromLeader, MailLink } from './tab-messages.ts'
import type { UserLookups } from './user-lookups.ts'

interface Recipient {
  readonly to: PeerId
  readonly device: PeerId
  readonly userId?: string | undefined
}

interface LinksContext {
  readonly host: FeatureHost
  readonly userLookups: UserLookups
  readonly deviceLists: DeviceLists
  announce(message: FromLeader): void
}

export class DeviceLinks {
  readonly #context: LinksContext
  readonly #links = new BoundedMap<string, MailLink>(MAIL_PEERS_MAX)
  readonly #sending = new OrderedTasks()

  constructor(context: LinksContext) {
    this.#context = context
  }

  add(link: MailLink): void {
    this.#links.set(`${link.tab} ${link.endpoint}`, link)
  }

  delete(link: MailLink): void {
    this.#links.delete(`${link.tab} ${link.endpoint}`)
  }

  /** Returns the newest link to the device, or to any device of the peer. */
  find(peer: PeerId, device?: PeerId): MailLink | undefined {
    return [...this.#links.values()].findLast(
      (link) => link.peer === peer && (device === undefined || link.device === device),
    )
  }

  /** Resolves to false if there is no link that we trust. Delivery is not confirmed. */
  async send({ to, device, userId }: Recipient, frames: readonly LinkFrame[]): Promise<boolean> {
    const link = this.find(to, device)
    if (link === undefined || (userId !== undefined && userId !== link.userId)) {
      return false
    }

    // For a message, as opposed to a frame such as an acknowledgement, a cached list of several
    // devices is not enough, because one of them may just have removed another.
    const isMessage = frames[0]?.kind === 'content'
    const checking = this.#isTrusted(link, { mustSeeRemovals: isMessage })

    // Checks run concurrently and can finish in any order, so a queue keeps the frames to each peer
    // in the order of the calls.
    return this.#sending.run(to, async () => {
      const isTrusted = await checking
      if (isTrusted) {
        this.#context.announce({ kind: 'sendOnLink', link, frames })
      }

      return isTrusted
    })
  }

  /**
   * Checks a peer's claim that it has no persistent identity, and so no device. A removed device
   * could claim that to avoid the check in `#isTrusted`, so we believe it only if no device of this
   * identity was ever removed.
   */
  async isEphemeral({ peer }: MailLink): Promise<boolean> {
    const list = this.hasLogins ? await this.#context.deviceLists.getRecent(peer) : undefined
    return !list?.hasRemovals
  }

  async #isTrusted(link: MailLink, options: { mustSeeRemovals: boolean }): Promise<boolean> {
    const { peer, device, userId } = link
    const { deviceLists, userLookups } = this.#context

    const list = this.hasLogins ? await deviceLists.getRecent(peer, options) : undefined

    // If no device was ever removed, everyone with the identity's key is one of its devices.
    if (!list?.hasRemovals) {
      return true
    }

    // Shortly after a removal (`isMailOnly`), the removed device may still have links on which it
    // could pose as another device, so we trust none. Later we trust those of listed devices.
    if (list.isMailOnly || !list.devices.includes(device as PeerId)) {
      return false
    }

    // A removed device can no longer log in as its user, but it could log in as another user and
    // keep the old key. So the link's user must be the one that this key belongs to.
    return userId !== undefined && userId === (await userLookups.tryFindUserId(peer))
  }

  get hasLogins(): boolean {
    return this.#context.host.edge.checksAccess
  }
}
