// Brings a ban to the rooms whose reports list the banned peer. Such a room may be asleep while its
// members talk directly, and would not fetch the blacklist by itself.
//
// A room admits a peer by a copy of the list that may be minutes old. So we remember each ban for
// that long, and also bring it to a room that reports the peer later.

import { roomObjectName } from '../../../protocol/core/base/names.ts'
import type { SourceId } from '../../../protocol/core/edge/metrics.ts'
import type { ReportedRoom } from '../../../protocol/features/monitoring/room-detail.ts'
import type { BanNotice } from '../../core/feature.ts'
import { refreshBansIn } from '../../core/sockets/socket-holders.ts'
import type { StateRow } from './state-row.ts'

export type RecentBan = Omit<BanNotice, 'env'>

/** This bounds the state's row. A ban that we forget early takes effect at a later message. */
const RECENT_BANS_MAX = 200

export class RoomBans {
  readonly #env: object
  readonly #stateRow: StateRow
  readonly #state: { recentBans: readonly RecentBan[] }

  constructor(env: object, stateRow: StateRow) {
    this.#env = env
    this.#stateRow = stateRow
    this.#state = stateRow.restore({ recentBans: [] })
  }

  /** Resolves to the number of the peer's rooms that have not confirmed the ban. */
  announce(ban: RecentBan, rooms: Iterable<ReportedRoom>): Promise<number> {
    this.#state.recentBans = [...this.#listRecent(), ban].slice(-RECENT_BANS_MAX)
    this.#stateRow.save()

    const peersRooms = [...rooms].filter(({ detail }) => listsPeer(detail, ban))
    return this.#refreshBans(ban.network, peersRooms)
  }

  /** `detail` is undefined if the room has become empty. */
  checkReport(room: SourceId, detail: ReportedRoom['detail'] | undefined): void {
    const isInRoom = (ban: RecentBan) => ban.network === room.network && listsPeer(detail, ban)
    if (this.#listRecent().some(isInRoom)) {
      void this.#refreshBans(room.network, [room])
    }
  }

  #listRecent(): RecentBan[] {
    const nowMs = Date.now()
    return this.#state.recentBans.filter(({ knownEverywhereAtMs }) => knownEverywhereAtMs > nowMs)
  }

  #refreshBans(network: string, rooms: readonly { readonly name: string }[]): Promise<number> {
    const objects = rooms.map(({ name }) => ({
      binding: 'ROOMS',
      name: roomObjectName(network, name),
    }))

    return refreshBansIn(this.#env, objects)
  }
}

function listsPeer(detail: ReportedRoom['detail'] | undefined, { id }: RecentBan): boolean {
  return detail?.members.some(([member]) => member === id) ?? false
}
