// Knows the peers of a document that belongs to no room of the application. The clients that have
// it open meet in a *hidden room* instead (member-room.ts).
//
// That room's name is derived from the document's key. An edge with logins also reports each peer's
// rights there.

import { type Contact, type Endpoint, type FeatureHost, loadCode } from '../core/index.ts'
import { getConnectivity } from '../core/internals.ts'
import {
  type DirectoryListener,
  describeFromLookups,
  type PeerDirectory,
  type PeerRights,
} from './peer-directory.ts'
import type { Replica } from './replica.ts'
import { NOTHING_DENIED } from './sync-peer.ts'

interface Options extends DirectoryListener {
  readonly host: FeatureHost
  /** This client's open copy of the document. */
  readonly replica: Replica
  readonly roomName: string
}

type LeaveRoom = () => void

export class HiddenRoomDirectory implements PeerDirectory {
  readonly #options: Options
  /** The peers that count as present in the room, by connection id. */
  readonly #present = new Map<string, Endpoint>()
  #joining: Promise<LeaveRoom | undefined> | undefined

  constructor(options: Options) {
    this.#options = options
  }

  findRights({ id, connectionId }: Endpoint): PeerRights | undefined {
    const { host } = this.#options
    const peer = this.#present.get(connectionId)
    if (peer?.id === id) {
      return { denied: peer.access?.denied ?? NOTHING_DENIED }
    }

    // The peer is not in the room. If the edge has logins, only the room could tell us its rights.
    // Otherwise, the document's own list of members is the only protection that it needs.
    return host.edge.checksAccess ? undefined : { denied: NOTHING_DENIED }
  }

  describe(endpoint: Endpoint): Contact {
    return describeFromLookups(this.#options.host, endpoint)
  }

  /** Joins the room once another client has the document open. */
  joinIfNeeded(): void {
    const { host, replica } = this.#options
    if (replica.otherClientCount > 0 && getConnectivity(host).canConnect) {
      this.#joining ??= this.#join()
    }
  }

  close(): void {
    void this.#joining?.then((leave) => leave?.())
  }

  async #join(): Promise<LeaveRoom | undefined> {
    const { host, replica, roomName } = this.#options

    try {
      const { joinMemberRoom } = await loadCode(() => import('./member-room.ts'))
      return await joinMemberRoom(host, replica, roomName, (endpoint, isPresent) =>
        this.#updatePeer(endpoint, isPresent),
      )
    } catch (error) {
      // Updates still go through the edge, and the next call of `joinIfNeeded` tries again.
      this.#joining = undefined
      host.report.failure("joining the members' room")(error)
      return undefined
    }
  }

  #updatePeer(endpoint: Endpoint, isPresent: boolean): void {
    const { connectionId } = endpoint

    if (isPresent) {
      this.#present.set(connectionId, endpoint)
      this.#options.onPresent(connectionId)
    } else {
      this.#present.delete(connectionId)
      this.#options.onGone(connectionId)
    }
  }
}
