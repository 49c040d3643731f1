// Which tabs have joined a game, and which of them only watch. Each tab tells each host, so this is
// not stored.

import type { Tab } from '../../../protocol/experimental/games/game.ts'
import { type Contact, logToConsole } from '../../core/index.ts'
import { type Attendance, isReadOnly, JOINED_CHANNEL, type Table } from './table.ts'

/**
 * The others do not tell us again if our own `joinGame()` fails and is repeated, so the attendance
 * belongs to the room.
 */
const attendances = /* @__PURE__ */ new WeakMap<object, Attendance>()

export function getAttendance(room: Table['room']): Attendance {
  const attendance = attendances.get(room) ?? { isWatching: false, others: new Map() }
  attendances.set(room, attendance)

  return attendance
}

export const playerOf = ({ userId, id }: Contact) => userId ?? id

/** Lists the tabs in the game. Those with a seat have told an earlier host that they joined. */
export function listTabs(table: Table, seatedTabs: readonly string[]): Tab[] {
  const { room, access, attendance } = table

  // A read-only peer could not move, so it gets no seat.
  const senders = access.members.filter((member) => access.findSender(member) !== undefined)
  const senderIds = new Set(senders.map(({ connectionId }) => connectionId))
  const hasJoined = (tab: string) => attendance.others.has(tab) || seatedTabs.includes(tab)

  return room.everyone
    .filter(({ isSelf, connectionId: tab }) => isSelf || (senderIds.has(tab) && hasJoined(tab)))
    .map((peer) => ({
      player: playerOf(peer),
      connectionId: peer.connectionId,
      isWatching: peer.isSelf ? attendance.isWatching : attendance.others.get(peer.connectionId),
    }))
}

/** Tells each host that we have joined, and again after an outage, in which it may forget us. */
export function keepHostInformed(table: Table): void {
  const { room, document } = table
  const inform = () => informHost(table).catch(logToConsole)

  room.on('host', inform, { signal: document.signal })
  room.on('state', inform, { signal: document.signal })
  void inform()
}

export async function informHost(table: Table): Promise<void> {
  const { room, document, attendance } = table
  const { host } = room
  if (host.isSelf || room.state !== 'online' || isReadOnly(table)) {
    return
  }

  try {
    const channel = room.channel<boolean>(JOINED_CHANNEL)
    await channel.send(attendance.isWatching, { to: host, signal: document.signal })
  } catch (error) {
    const willBeRepeated = room.host !== host || room.state !== 'online'
    if (!willBeRepeated && !document.signal.aborted) {
      throw error
    }
  }
}
