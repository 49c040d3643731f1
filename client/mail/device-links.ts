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
  /** The identity that all of the recipient's devices share. */
  readonly to: PeerId
  readonly device: PeerId
  /** If this is set, the link's peer must be logged in as this user. */
  readonly userId?: string | undefined
}

/** What we are about to send over a link. */
interface Traffic {
  /** The user to whom it is addressed, if any. */
  readonly userId: string | undefined
  /** False if the frames carry nothing from the application, as with acknowledgements. */
  readonly isMessage: boolean
}

interface LinksContext {
  readonly host: FeatureHost
  readonly userLookups: UserLookups
  readonly deviceLists: DeviceLists
  announce(message: FromLeader): void
}

const linkKey = ({ localTabId, remoteTabId }: MailLink) => `${localTabId} ${remoteTabId}`

export class DeviceLinks {
  readonly #context: LinksContext
  readonly #links = new BoundedMap<string, MailLink>(MAIL_PEERS_MAX)
  readonly #sending = new OrderedTasks()

  constructor(context: LinksContext) {
    this.#context = context
  }

  add(link: MailLink): void {
    this.#links.set(linkKey(link), link)
  }

  delete(link: MailLink): void {
    this.#links.delete(linkKey(link))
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
    if (link === undefined) {
      return false
    }

    const isOtherUser = userId !== undefined && userId !== link.userId
    if (isOtherUser) {
      return false
    }

    const isMessage = frames.some(({ kind }) => kind === 'content')
    const checking = this.#isTrusted(link, { isMessage, userId })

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
   * Decides whether to believe a peer's claim that it has no persistent identity, and so no device.
   * A removed device could claim that to avoid the check in `#isTrusted`. The decision lasts as
   * long as the link, so it waits for the peer's list, and never comes if no list does.
   */
  async mayBelieveEphemeralClaim(link: MailLink): Promise<boolean> {
    if (!this.hasLogins) {
      return true
    }

    const { deviceLists } = this.#context
    await deviceLists.getRecent(link.peer, { needsFreshList: false })
    const { hasRemovals, isPartial } = await deviceLists.waitForList(link.peer)

    // A partial list can miss a removal, so we also check the login, which a removed device has
    // lost. If we do not know whose key it is, we cannot tell such a device from a guest.
    if (isPartial && this.#hasOtherUsersKey(link)) {
      return false
    }

    return !hasRemovals
  }

  /** True if we know whose key the link's peer has, and it is not logged in as that user. */
  #hasOtherUsersKey({ peer, userId }: MailLink): boolean {
    const { table } = this.#context.userLookups.pins
    const keyOwner = table.findByKey(peer)?.userId ?? table.findOwnerOfReplacedKey(peer)

    return keyOwner !== undefined && keyOwner !== userId
  }

  async #isTrusted(link: MailLink, traffic: Traffic): Promise<boolean> {
    if (!this.hasLogins) {
      return true
    }

    const { peer, device, userId } = link
    const { deviceLists, userLookups } = this.#context

    // A message must not go to a device that has just been removed. For other frames, such as
    // acknowledgements, a list from the last minute is good enough.
    const list = await deviceLists.getRecent(peer, { needsFreshList: traffic.isMessage })
    if (list === undefined) {
      return this.#isTrustedWithoutList(link, traffic)
    }

    // Without a removal, everyone with the identity's key is one of its devices.
    if (!list.hasRemovals) {
      return true
    }

    // Shortly after a removal, the removed device may still have links on which it could pose as
    // another device, so we trust none. The edge marks that period as `isMailOnly`.
    if (list.isMailOnly) {
      return false
    }

    const isListed = device !== undefined && list.devices.includes(device)
    if (!isListed) {
      return false
    }

    // A removed device can no longer log in as its user, but it could log in as another user and
    // keep the old key. So the link's user must be the one that this key belongs to.
    return userId !== undefined && userId === (await userLookups.tryFindUserId(peer))
  }

  /**
   * If the edge has never returned a list, any device may have been removed. We can then rely only
   * on the login with which the edge has admitted the link's peer, which a removed device has lost.
   */
  #isTrustedWithoutList(link: MailLink, { isMessage, userId }: Traffic): boolean {
    const keyOwner = this.#context.userLookups.pins.table.findUser(link.peer) ?? userId

    // If we do not know whose key this is, messages wait for the edge. We still acknowledge what we
    // receive, because that reveals no content, and lets others write to us during an outage.
    if (keyOwner === undefined) {
      return !isMessage
    }

    return keyOwner === link.userId
  }

  get hasLogins(): boolean {
    return this.#context.host.edge.checksAccess
  }
}
