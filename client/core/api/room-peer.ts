// A member of a room, as the application sees it.

import type { Links } from '../link/links.ts'
import type { Tab } from '../types.ts'
import type { Contact, Peer, PeerState, Via } from './types.ts'

/** Made anew with each change, so that React sees the change. The way to the peer is always as of now. */
export class RoomPeer<Presence extends object> implements Peer<Presence> {
  declare readonly id: string
  declare readonly userId?: Contact['userId']
  declare readonly claims?: Contact['claims']
  readonly connectionId: string
  readonly state: PeerState
  readonly presence: Partial<Presence>
  readonly #links: Links
  readonly #access: Tab['access']

  constructor(tab: Tab, state: PeerState, presence: Partial<Presence>, links: Links) {
    Object.assign(this, contactOf(tab))
    this.connectionId = tab.connectionId
    this.state = state
    this.presence = presence
    this.#links = links
    this.#access = tab.access
  }

  /** True if the tab's user or rights have changed since the peer was made. */
  isOutdated({ access }: Tab): boolean {
    return this.#access?.user !== access?.user || this.#access?.denied !== access?.denied
  }

  get via(): Via | undefined {
    const link = this.#links.all.get(this.connectionId)
    // Without a relay, a link keeps trying a direct path that has fallen silent.
    return link?.via === 'direct' && !link.isDirectAlive ? undefined : link?.via
  }

  get roundTripMs(): number | undefined {
    return this.#links.all.get(this.connectionId)?.roundTripMs
  }
}

export function contactOf({ id, access }: Tab): Contact {
  return access === undefined ? { id } : { id, userId: access.userId, claims: access.claims }
}
