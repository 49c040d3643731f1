// A member of a room, as the application sees it.

import type { Links } from '../link/links.ts'
import type { Tab } from '../types.ts'
import type { Contact, Peer, Via } from './types.ts'

export interface PeerMember<Presence extends object> {
  readonly tab: Tab
  peer: Peer<Presence>
  /** The version of its presence, or -1 until the first one arrives. */
  version: number
  /** False until `join` is emitted. */
  isShown: boolean
  heardAtMs: number
  timer?: ReturnType<typeof setTimeout>
}

/** Made anew with each change, so that React sees the change. The way to the peer is always as of now. */
export class RoomPeer<Presence extends object> implements Peer<Presence> {
  declare readonly id: string
  declare readonly userId?: Contact['userId']
  declare readonly claims?: Contact['claims']
  readonly connectionId: string
  readonly presence: Partial<Presence>
  readonly #links: Links

  constructor(tab: Tab, presence: Partial<Presence>, links: Links) {
    Object.assign(this, contactOf(tab))
    this.connectionId = tab.connectionId
    this.presence = presence
    this.#links = links
  }

  get via(): Via | undefined {
    return this.#links.all.get(this.connectionId)?.via
  }

  get roundTripMs(): number | undefined {
    return this.#links.all.get(this.connectionId)?.roundTripMs
  }
}

export function contactOf({ id, access }: Tab): Contact {
  return access === undefined ? { id } : { id, userId: access.userId, claims: access.claims }
}
