// Knows the peers of a document that belongs to one of the application's rooms. The document syncs
// with those peers in that room to which this client has a link.

import type { Contact, Endpoint, FeatureHost } from '../core/index.ts'
import { getRooms, toContact } from '../core/internals.ts'
import type { OwningRoom } from './access-types.ts'
import {
  type DirectoryListener,
  describeFromLookups,
  type PeerDirectory,
  type PeerRights,
} from './peer-directory.ts'
import { NOTHING_DENIED } from './sync-peer.ts'

interface Options extends DirectoryListener {
  readonly host: FeatureHost
  readonly room: OwningRoom
  isLinked(connectionId: string): boolean
}

export class ApplicationRoomDirectory implements PeerDirectory {
  readonly #options: Options
  /** The connection ids of the peers that we have reported as present. */
  readonly #reported = new Set<string>()

  constructor(options: Options) {
    this.#options = options
  }

  findRights(endpoint: Endpoint): PeerRights | undefined {
    const peer = this.#findInRoom(endpoint)
    return peer && { denied: peer.access?.denied ?? NOTHING_DENIED }
  }

  describe(endpoint: Endpoint): Contact {
    const peer = this.#findInRoom(endpoint)
    return peer ? toContact(peer) : describeFromLookups(this.#options.host, endpoint)
  }

  /** Reports the linked peers that have entered or left the room since the last call. */
  refresh(): void {
    const { isLinked, onPresent, onGone } = this.#options
    const present = this.#peersInRoom.map(({ connectionId }) => connectionId).filter(isLinked)

    for (const connectionId of this.#reported) {
      if (!present.includes(connectionId)) {
        this.#reported.delete(connectionId)
        onGone(connectionId)
      }
    }

    for (const connectionId of present) {
      if (!this.#reported.has(connectionId)) {
        this.#reported.add(connectionId)
        onPresent(connectionId)
      }
    }
  }

  #findInRoom({ id, connectionId }: Endpoint): Endpoint | undefined {
    const peer = this.#peersInRoom.find((other) => other.connectionId === connectionId)
    return peer?.id === id ? peer : undefined
  }

  /**
   * Empty unless we have joined the room with this document's password. Peers who do not know that
   * password could use our messages to test guesses.
   */
  get #peersInRoom(): readonly Endpoint[] {
    const { host, room } = this.#options
    const joined = getRooms(host).get(room.name)

    return joined !== undefined && joined.password === room.password ? joined.members : []
  }
}
